-- A part of slot_queue.lua and slot_hand_over.lua.
-- A semaphore's queue offers a free slot to its first waiter, which then acquires the slot like any lock. The offer is the field
-- '@' .. the slot's number in the queue's hash: the waiter's entry, and the offer's start and end in ms since 1970.
-- If the waiter's claim fails, the slot is probably held on the other nodes. Its offer then becomes a *pause*, which is an offer
-- to no client. It lasts some round trips, or until the holder's release arrives.
local NOBODY = string.rep('0', 32)

-- Returns the entry that has an offer of this slot, and the offer's end. A client that let an offer lapse is unresponsive.
local function offered(lives, number, now)
    local offer = redis.call('HGET', lives, '@' .. number)
    if not offer then return end
    local ends = tonumber(string.sub(offer, 78))
    if ends >= now then return string.sub(offer, 1, 64), ends end
    redis.call('HDEL', lives, '@' .. number)
    local client = string.sub(offer, 33, 64)
    suspend(lives, client, redis.call('HGET', lives, client), 0)
end

-- Ends the offer of this slot if it was made to `owner`. Returns its start if so.
local function withdraw(lives, number, owner)
    local offer = redis.call('HGET', lives, '@' .. number)
    if not offer or string.sub(offer, 1, 32) ~= owner then return end
    redis.call('HDEL', lives, '@' .. number)
    return tonumber(string.sub(offer, 65, 77))
end

-- Offers a slot until `ends` to the first live waiter that has such a slot: its owner's third byte is its highest one. The entry
-- `asking` needs no wake-up. Returns the chosen entry, if any, and how many of `budget` dead entries may still be dropped.
local function offer(queue, lives, slot, number, now, ends, channels, budget, asking)
    local index = 0
    while budget > 0 and index < 16 do
        local member = redis.call('ZRANGE', queue, index, index)[1]
        if not member then break end
        if tonumber(string.sub(member, 5, 6), 16) < number then
            index = index + 1
        else
            local client, heard = string.sub(member, 33), 0
            local poll = redis.call('HGET', lives, client)
            if poll and now - tonumber(string.sub(poll, 2, 14)) <= 3000 then
                local polls = member == asking or string.sub(poll, 1, 1) == 'p'
                heard = polls and 1 or redis.pcall('PUBLISH', channels .. client, string.sub(member, 1, 32) .. slot)
            end
            -- This user may not wake clients. The waiter finds the slot by its next poll.
            if type(heard) == 'table' then break end
            redis.call('ZREM', queue, member)
            if heard > 0 then
                redis.call('HSET', lives, '@' .. number, string.format('%s%.0f%.0f', member, now, ends))
                leave(lives, client, poll, 1)
                return member, budget
            end
            suspend(lives, client, poll, 1)
            budget = budget - 1
        end
    end
    return nil, budget
end
