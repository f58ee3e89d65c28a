-- Slot offers, shared by slot_queue.lua and slot_hand_over.lua. A semaphore's queue offers a free
-- slot to its first waiter, which then acquires the slot like any lock.
-- An offer is stored in the queue's hash under '@' .. slot number. Its value is the waiter's entry,
-- then the offer's start and end in Unix ms.
-- If the waiter's claim fails, the slot is probably held on the other nodes. The offer is then
-- reassigned to a client ID of zeros, which blocks the slot for a few round trips or until its release.
-- `request` has the fields queue, polls, now, ttl and channels, and a polling waiter's own entry.

-- Returns the owner and client to which a slot is offered, and the offer's start and end.
local function read_offer(polls, number)
    local text, sub = redis.call('HGET', polls, '@' .. number), string.sub
    if text then return sub(text, 1, 32), sub(text, 33, 64), sub(text, 65, 77), sub(text, 78) end
end

local function write_offer(request, number, entry, ttl, began)
    local text = string.format('%s%.0f%.0f', entry, began or request.now, request.now + ttl)
    redis.call('HSET', request.polls, '@' .. number, text)
end

-- Returns the owner and client of a slot's offer, and its remaining ms. An expired offer is removed,
-- and its client is marked as unresponsive.
local function offered(polls, number, now)
    local owner, client, _, ends = read_offer(polls, number)
    if not owner then return end
    if ends - now >= 0 then return owner, client, ends - now end
    redis.call('HDEL', polls, '@' .. number)
    suspend(polls, read_poll(polls, client), 0)
end

-- Removes the slot's offer if it was made to `owner`, and returns the offer's start time.
local function withdraw(polls, number, owner)
    local recipient, _, began = read_offer(polls, number)
    if recipient ~= owner then return end
    redis.call('HDEL', polls, '@' .. number)
    return began
end

-- Offers a slot to the first live waiter that can use it; an owner's third byte is its highest slot
-- number. `budget` is the number of dead entries that may be dropped. Returns the chosen entry, if
-- any, and the remaining budget.
local function offer(request, slot, number, budget)
    local queue, polls, index = request.queue, request.polls, 0
    while budget > 0 and index < 16 do
        local entry = redis.call('ZRANGE', queue, index, index)[1]
        if not entry then break end
        local owner, client = split_entry(entry)
        if tonumber(string.sub(owner, 5, 6), 16) < tonumber(number) then
            index = index + 1
        else
            local poll, is_live = read_poll(polls, client, request.now)
            -- The polling waiter is live, even if an earlier offer has ended its client's record.
            local outcome = entry == request.entry and 'served' or is_live and wake(request.channels, poll, owner, slot)
            -- The waiter will find the slot at its next poll.
            if outcome == 'blocked' then break end
            redis.call('ZREM', queue, entry)
            if outcome == 'served' then
                write_offer(request, number, entry, request.ttl)
                write_poll(polls, poll, -1)
                return entry, budget
            end
            suspend(polls, poll, 1)
            budget = budget - 1
        end
    end
    return nil, budget
end
