-- The end of queue.lua, after enter.lua. If the key is free, reserves it for the first live waiter,
-- even if that is not the caller. An abandoned entry never polls, and would otherwise block the
-- queue; once woken, its client passes the key on.
local skipped, refused = 0, nil
while held == false and not refused and skipped < tonumber(ARGV[9]) do
    skipped = skipped + 1
    local first = redis.call('ZRANGE', queue, 0, 0, 'WITHSCORES')
    local other = first[1]
    if other == member and not yields then
        redis.call('SET', key, owner, 'PX', hand_over)
        return record_reservation()
    end
    local other_client = string.sub(other, 33)
    local poll = redis.call('HGET', polls, other_client)
    local age = poll and now - tonumber(string.sub(poll, 2, 14))
    -- The first waiter yields the key to its holder. A poll that is dated further ahead means that
    -- this node's clock was set back.
    if age and age < 0 and age >= -hand_over then
        refused = true
        break
    end
    redis.call('ZREM', queue, other)
    -- A client is live if it has polled within SILENT_AFTER (3000 ms).
    if age and age <= 3000 then
        local next = string.sub(other, 1, 32)
        redis.call('SET', key, next, 'PX', hand_over)
        redis.call('HSET', polls, '@', other)
        local receivers = 1
        if string.sub(poll, 1, 1) ~= 'p' then receivers = redis.pcall('PUBLISH', ARGV[8] .. other_client, next .. key) end
        if type(receivers) == 'table' then
            -- This user may not publish. Leave the key free for the first waiter's next poll.
            redis.call('DEL', key)
            redis.call('HDEL', polls, '@')
            redis.call('ZADD', queue, first[2], other)
            refused = true
        elseif receivers > 0 then
            held = next
            leave(polls, other_client, poll, 1)
        else
            -- The client's channel has no subscriber, so the client is dead. Try the next waiter.
            redis.call('DEL', key)
            redis.call('HDEL', polls, '@')
            suspend(polls, other_client, poll, 1)
        end
    else
        suspend(polls, other_client, poll, 1)
    end
end
local before = redis.call('ZRANK', queue, member)
local ahead = before > 0 and string.sub(redis.call('ZRANGE', queue, before - 1, before - 1)[1], 1, 32) or ''
score = string.format('%.0f', tonumber(score))
if held == false then return { before, score, entered, now, ahead, not refused and 1 or nil } end
local left = redis.pcall('PTTL', key)
if type(left) == 'table' then left = -1 end
return { before, score, entered, now, ahead, held, left }
