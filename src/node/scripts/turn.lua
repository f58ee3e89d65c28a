-- The end of queue.lua, after enter.lua.
-- The lock is free here, and goes to the first live waiter, which may be this owner or another. An owner may have forgotten
-- that it waits here. It then passes the lock on. Otherwise all others would wait forever for its poll.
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
            -- This user may not wake clients. The lock stays free for the first waiter that polls.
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
local behind = before > 0 and string.sub(redis.call('ZRANGE', queue, before - 1, before - 1)[1], 1, 32) or ''
score = string.format('%.0f', tonumber(score))
if held == false then return { before, score, entered, now, behind, not refused and 1 or nil } end
local left = redis.pcall('PTTL', key)
if type(left) == 'table' then left = -1 end
return { before, score, entered, now, behind, held, left }
