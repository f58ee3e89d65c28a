-- Enter the queue for a key, poll, or take over the entry and reservation of an earlier owner.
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
-- 9. the most dead entries to skip
-- Returns 1 if the key is reserved for the owner, and 2 if the queue is full. Otherwise it returns a list:
-- 1. the number of entries before this one
-- 2. score
-- 3. 1 if the owner was not in the queue
-- 4. this node's time in ms
-- 5. the owner of the entry before this one, or ''
-- 6. the found value
-- 7. the value's remaining ms
-- If the key is free, there is no number 7. Number 6 is then 1 if more dead entries may come before, so that the client has
-- to poll again, and is otherwise missing.
local key, queue, lives = KEYS[1], KEYS[2], KEYS[3]
local owner, client, earlier, hand_over = ARGV[1], ARGV[2], ARGV[4], ARGV[6]
local member = owner .. client
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)

local held, failed = found(key)
if failed then return failed end

if held == false then forget_last(lives) end
-- Checked before any write, so that a user without this permission leaves no key without a TTL.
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
    -- It does not matter if the TTL cannot be extended: no client relies on a reservation before it has claimed the
    -- key.
    if lengthen(key, hand_over) ~= 0 then return vote() end
    held = false
end
