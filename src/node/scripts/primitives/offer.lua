-- Slot offers, shared by slot_queue.lua and slot_hand_over.lua. A semaphore's queue offers a free
-- slot to its first waiter, which then acquires the slot like any lock.
-- An offer is stored in the queue's hash under '@' .. slot number. Its value is the waiter's entry,
-- then the offer's start and end in Unix ms.
-- If the waiter's claim fails, the slot is probably held on the other nodes. The offer is then
-- reassigned to NOBODY, which blocks the slot for a few round trips or until the holder releases
-- it.
local NOBODY = string.rep('0', 32)

-- Returns the entry to which this slot is offered, and the offer's end. An expired offer is
-- removed, and its client is marked as unresponsive.
local function offered(polls, number, now)
    local offer = redis.call('HGET', polls, '@' .. number)
    if not offer then return end
    local ends = tonumber(string.sub(offer, 78))
    if ends >= now then return string.sub(offer, 1, 64), ends end
    redis.call('HDEL', polls, '@' .. number)
    local client = string.sub(offer, 33, 64)
    suspend(polls, client, redis.call('HGET', polls, client), 0)
end

-- Removes the slot's offer if it was made to `owner`, and returns the offer's start time.
local function withdraw(polls, number, owner)
    local offer = redis.call('HGET', polls, '@' .. number)
    if not offer or string.sub(offer, 1, 32) ~= owner then return end
    redis.call('HDEL', polls, '@' .. number)
    return tonumber(string.sub(offer, 65, 77))
end

-- Offers a slot to the first live waiter that can use it; an owner's third byte is its highest slot
-- number. The offer lasts until `ends`. The entry `asking` is the caller's, and needs no wake-up.
-- `budget` is the number of dead entries that may be dropped. Returns the chosen entry, if any, and
-- the remaining budget.
local function offer(queue, polls, slot, number, now, ends, channels, budget, asking)
    local index = 0
    while budget > 0 and index < 16 do
        local member = redis.call('ZRANGE', queue, index, index)[1]
        if not member then break end
        if tonumber(string.sub(member, 5, 6), 16) < number then
            index = index + 1
        else
            local client, receivers = string.sub(member, 33), 0
            local poll = redis.call('HGET', polls, client)
            -- A client is live if it has polled within SILENT_AFTER (3000 ms).
            if poll and now - tonumber(string.sub(poll, 2, 14)) <= 3000 then
                local skips_wake_up = member == asking or string.sub(poll, 1, 1) == 'p'
                receivers = skips_wake_up and 1 or redis.pcall('PUBLISH', channels .. client, string.sub(member, 1, 32) .. slot)
            end
            -- This user may not publish. The waiter will find the slot at its next poll.
            if type(receivers) == 'table' then break end
            redis.call('ZREM', queue, member)
            if receivers > 0 then
                redis.call('HSET', polls, '@' .. number, string.format('%s%.0f%.0f', member, now, ends))
                leave(polls, client, poll, 1)
                return member, budget
            end
            suspend(polls, client, poll, 1)
            budget = budget - 1
        end
    end
    return nil, budget
end
