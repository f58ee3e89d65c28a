-- Releases a key, and hands it over to the first live waiter if there is one. Also removes the
-- owner's own queue entry, so waiters use this script to leave.
-- KEYS: key, queue, polls.
-- ARGV: owner, client, reservation TTL in ms, wake-up channel prefix, maximum dead entries to skip.
--   If that many are skipped, the key stays free, and a waiter's next poll continues the search.
-- Returns 1 if deleted, 2 if handed over, 0 if the key was absent, or { holder, -1 }.
-- nobody_waits.lua runs first, and sets `mine` (whether the key has this owner) and `exists`
-- (the reply to EXISTS on the queue: 0, 1 or an error).
local key, queue, polls = KEYS[1], KEYS[2], KEYS[3]
local owner = ARGV[1]
local held, failed = owner, nil
if not mine then held, failed = read_holder(key) end
if failed then return failed end

-- The queue is empty, or this user may not read it. The release must work in both cases.
if exists ~= 1 then
    if held == false then
        -- Remove the record of an unclaimed hand-over.
        if exists == 0 then redis.pcall('DEL', polls) end
        return 0
    end
    if held ~= owner then return { held, -1 } end
    redis.call('DEL', key)
    return 1
end

-- hand_over() dequeues the owner, and reserves the key for the first live waiter. It returns true
-- if there was one, and sets `refused` to the error if the dequeue fails.
local refused
local function hand_over()
    local removed = redis.pcall('ZREM', queue, owner .. ARGV[2])
    if type(removed) == 'table' then
        refused = removed.err
        return
    end
    local poll = removed == 1 and redis.call('HGET', polls, ARGV[2])
    if poll then leave(polls, ARGV[2], poll, 1) end
    if held and held ~= owner then return end

    forget_last(polls, owner)
    local time = redis.call('TIME')
    local now = time[1] * 1000 + math.floor(time[2] / 1000)
    for skipped = 1, tonumber(ARGV[5]) do
        local first = redis.call('ZPOPMIN', queue)
        local member = first[1]
        if not member then break end
        local client = string.sub(member, 33)
        local poll = redis.call('HGET', polls, client)
        -- A client is live if it has polled within SILENT_AFTER (3000 ms).
        if poll and now - tonumber(string.sub(poll, 2, 14)) <= 3000 then
            local next = string.sub(member, 1, 32)
            redis.pcall('HSET', polls, '@', member)
            leave(polls, client, poll, 1)
            local set = redis.pcall('SET', key, next, 'PX', ARGV[3])
            if set.err then
                -- A release must work even at maxmemory, so skip the hand-over.
                redis.call('HDEL', polls, '@')
                break
            end
            local receivers = 1
            if string.sub(poll, 1, 1) ~= 'p' then
                receivers = redis.pcall('PUBLISH', ARGV[4] .. client, next .. key)
            end
            if type(receivers) == 'table' then
                -- This user may not publish. Restore the entry, and leave the key free for the
                -- waiter's next poll.
                redis.pcall('ZADD', queue, first[2], member)
                redis.pcall('HSET', polls, client, poll)
                redis.pcall('HDEL', polls, '@')
                -- If this was the only entry, ZADD has recreated the queue, which needs
                -- QUEUE_TTL (60 s) again.
                redis.pcall('EXPIRE', queue, 60)
                break
            elseif receivers > 0 then
                return true
            end
            -- The client's channel has no subscriber, so the client is dead.
            redis.call('HDEL', polls, '@')
            suspend(polls, client, poll, 1)
        else
            suspend(polls, client, poll, 1)
        end
    end
end

-- The release must work even if the queue is forbidden or has the wrong type. But if the server
-- temporarily rejects writes, return the error: the entry is still queued, so the client must
-- retry.
local ok, handed_over = pcall(hand_over)
if held and held ~= owner then
    if not refused then return { held, -1 } end
    local is_temporary = string.find(refused, 'MISCONF') or string.find(refused, 'NOREPLICAS') or string.find(refused, 'READONLY')
    return is_temporary and { err = refused } or { held, -1 }
end
if not ok or not handed_over then redis.call('DEL', key) end
if not held then return 0 end
return ok and handed_over and 2 or 1
