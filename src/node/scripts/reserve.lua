-- Reservations of a lock's key. Field '@' of `polls` has the entry that got the last one.

-- Clears the last hand-over. Unless its recipient is the owner that `released` the key, the
-- reservation expired unclaimed, so that client is marked as unresponsive.
local function forget_last(polls, released)
    local last = redis.call('HGET', polls, '@')
    if not last then return end
    redis.call('HDEL', polls, '@')
    local owner, client = split_entry(last)
    if owner ~= released then suspend(polls, read_poll(polls, client), 0) end
end

-- Reserves the key for a live waiter whose entry and score were just dequeued, and wakes it. Returns
-- wake()'s outcome. Unless that is 'served', the caller must delete the key or reserve it again.
local function reserve(keys, dequeued, owner, poll, ttl, channels)
    local key, queue, polls, entry, score = keys[1], keys[2], keys[3], dequeued[1], dequeued[2]
    redis.pcall('HSET', polls, '@', entry)
    write_poll(polls, poll, -1)
    local set = redis.pcall('SET', key, owner, 'PX', ttl)
    local outcome = not set.err and wake(channels, poll, owner, key)
    if outcome == 'served' then return outcome end
    if outcome == 'blocked' then
        -- Restore the entry for the waiter's next poll. If it was the only one, ZADD recreates the
        -- queue, which needs QUEUE_TTL (60 s) again.
        redis.pcall('ZADD', queue, score, entry)
        redis.pcall('EXPIRE', queue, 60)
        write_poll(polls, poll, 0)
    end
    redis.call('HDEL', polls, '@')
    return outcome or error(set.err)
end
