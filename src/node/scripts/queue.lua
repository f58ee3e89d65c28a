-- Enter the queue for a key, look again, or take over the entry and vote of an earlier owner.
-- KEYS: key, queue, lives.
-- ARGV:
-- 1. owner
-- 2. client
-- 3. '1' if the client polls
-- 4. earlier owner or ''
-- 5. earlier score or ''
-- 6. length of a hand-over in ms
-- 7. the most entries in the queue
-- 8. the prefix of the clients' channels
-- 9. the most entries to pass over
-- Answers 1 if the owner has this node's vote, and 2 if the queue is full. Otherwise it answers a list:
-- 1. the number of entries before this one
-- 2. score
-- 3. 1 if the owner was not in the queue
-- 4. this node's time in ms
-- 5. the found value
-- 6. the value's remaining ms
-- If the key is free, there is no number 6. Number 5 is then 1 if more dead entries may come before, so that the client has
-- to look again, and is otherwise missing.
local key, queue, lives = KEYS[1], KEYS[2], KEYS[3]
local owner, client, earlier, hand_over = ARGV[1], ARGV[2], ARGV[4], ARGV[6]
local member = owner .. client
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)

local held, failed = found(key)
if failed then return failed end

if held == false then forget_last(lives) end
-- This is also asked before anything is written. So a user who may not do it leaves no data without an end.
local ends = redis.call('EXPIRE', lives, 60)
local looks = (ARGV[3] == '1' and 'p' or 'w') .. string.format('%.0f', now)

-- The earlier owner may have claimed this node while it waited in the queue here.
local function vote()
    local gone = redis.call('ZREM', queue, member, earlier .. client)
    redis.call('HSET', lives, '@', member)
    redis.call('EXPIRE', lives, 60)
    local looked = redis.call('HGET', lives, client)
    if looked then leave(lives, client, looks .. string.sub(looked, 15), gone) end
    return 1
end
if earlier ~= '' and held == earlier then
    redis.call('SET', key, owner, 'PX', hand_over)
    return vote()
end
if held == owner then
    -- If the life may not be lengthened, that is no reason to fail: no client relies on a vote before it has claimed the
    -- key.
    if lengthen(key, hand_over) ~= 0 then return vote() end
    held = false
end

local entered = 0
local score = redis.call('ZSCORE', queue, member)
if not score and earlier ~= '' then
    score = redis.call('ZSCORE', queue, earlier .. client)
    if score then
        redis.call('ZREM', queue, earlier .. client)
        redis.call('ZADD', queue, score, member)
    end
end
if not score then
    if redis.call('ZCARD', queue) >= tonumber(ARGV[7]) then return 2 end
    entered = 1
    score = ARGV[5]
    if score == '' then
        score = time[1] * 1000000 + time[2]
        local last = tonumber(redis.call('ZREVRANGE', queue, 0, 0, 'WITHSCORES')[2])
        if last and last >= score then score = last + 1 end
    end
    redis.call('ZADD', queue, score, member)
end
if redis.call('EXPIRE', queue, 60) == 0 then
    -- The queue's life ended just now, and this entry is gone with it.
    entered = 1
    redis.call('ZADD', queue, score, member)
    redis.call('EXPIRE', queue, 60)
end
local looked = redis.call('HGET', lives, client)
redis.call('HSET', lives, client, looks .. (looked and string.sub(looked, 15) + entered or 1))
if ends == 0 then redis.call('EXPIRE', lives, 60) end

-- The lock is free here, and goes to the first live waiter, which may be this owner or another. An owner may have forgotten
-- that it waits here. It then passes the lock on. Otherwise all others would wait for its look without end.
local passed, refused = 0, nil
while held == false and not refused and passed < tonumber(ARGV[9]) do
    passed = passed + 1
    local first = redis.call('ZRANGE', queue, 0, 0, 'WITHSCORES')
    local other = first[1]
    if other == member then
        redis.call('SET', key, owner, 'PX', hand_over)
        return vote()
    end
    redis.call('ZREM', queue, other)
    local other_client = string.sub(other, 33)
    local look = redis.call('HGET', lives, other_client)
    if look and now - tonumber(string.sub(look, 2, 14)) <= 3000 then
        local next = string.sub(other, 1, 32)
        redis.call('SET', key, next, 'PX', hand_over)
        redis.call('HSET', lives, '@', other)
        local heard = 1
        if string.sub(look, 1, 1) ~= 'p' then heard = redis.pcall('PUBLISH', ARGV[8] .. other_client, next .. key) end
        if type(heard) == 'table' then
            -- This user may not wake clients. The lock stays free for the first waiter that looks.
            redis.call('DEL', key)
            redis.call('HDEL', lives, '@')
            redis.call('ZADD', queue, first[2], other)
            refused = true
        elseif heard > 0 then
            held = next
            leave(lives, other_client, look, 1)
        else
            -- No connection listens on that channel: the client is dead. The key goes to the next one.
            redis.call('DEL', key)
            redis.call('HDEL', lives, '@')
            suspend(lives, other_client, look, 1)
        end
    else
        suspend(lives, other_client, look, 1)
    end
end
local before = redis.call('ZRANK', queue, member)
score = string.format('%.0f', tonumber(score))
if held == false then return { before, score, entered, now, not refused and 1 or nil } end
local left = redis.pcall('PTTL', key)
if type(left) == 'table' then left = -1 end
return { before, score, entered, now, held, left }
