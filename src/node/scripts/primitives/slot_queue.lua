-- Enters or polls a semaphore's queue, or takes over a previous owner's entry. Offers free slots to
-- the first waiters, without changing the slots' keys.
-- KEYS: queue, its hash, the slots, then the slots' own queues.
-- ARGV: as for queue.lua.
-- Returns the same as queue.lua, or 3 if the slots' own queues are in use. The reported holder is
-- that of the slot that expires first. If a slot is offered to this owner, returns { slot number },
-- followed by the entry's score if this poll made the offer.
local queue, polls, permits = KEYS[1], KEYS[2], #KEYS / 2 - 1
local request, unpack_keys = read_request(queue, polls, ARGV), table.unpack or unpack
local now, ttl = request.now, tonumber(request.ttl)

-- Plain locks may queue for individual slots. While they do, the semaphore's waiters must use
-- those queues too.
local slot_queues = redis.pcall('EXISTS', unpack_keys(KEYS, 3 + permits))
if type(slot_queues) == 'number' and slot_queues > 0 then
    for i = 3 + permits, #KEYS do
        for _, entry in ipairs(redis.call('ZRANGE', KEYS[i], 0, 15)) do
            if string.sub(entry, 1, 4) ~= '5107' then return 3 end
        end
    end
end

-- Each poll renews QUEUE_TTL (60 s).
local polls_have_ttl = redis.call('EXPIRE', polls, '60') ~= 0
for number = 0, request.earlier == '' and -1 or permits - 1 do
    local began = withdraw(polls, number, request.earlier)
    if began then
        write_offer(request, number, request.earlier .. string.rep('0', 32), math.min(math.max(now - began, 10), ttl))
        -- If the offer was the hash's only field, HSET has recreated it without a TTL.
        redis.call('EXPIRE', polls, 60)
    end
end

local values = redis.pcall('MGET', unpack_keys(KEYS, 3, 2 + permits))
-- If an ACL forbids MGET, read the slots one by one.
for i = 1, values.err and permits or 0 do values[i] = read_holder(KEYS[2 + i]) end

-- Each owner starts its search at a different slot. A slot may be free only on this node, and a
-- retry with a new owner then tries another one.
local first, free, holder, soonest = tonumber(string.sub(request.owner, 31), 16), {}, nil, nil
-- A new waiter has no offer to look for, so it stops at one free slot for each waiter.
local wanted = request.score == '' and redis.call('ZCARD', queue) + 1 or permits
for step = 0, permits - 1 do
    if #free == wanted then break end
    local number = (first + step) % permits
    if not values[number + 1] then
        local waiter, client, left = offered(polls, number, now)
        if waiter == request.owner and client == request.client then
            write_poll(polls, read_poll(polls, client), 0, request.mode, request.at)
            return { number }
        elseif not waiter then
            -- MGET reports a key of another type as absent, so check that the slot is really free.
            local held, failed = read_holder(KEYS[3 + number])
            if failed then return failed end
            if held then values[number + 1] = held else free[#free + 1] = number end
        elseif not soonest or left < soonest then
            holder, soonest = waiter, left
        end
    end
end

local score, entered = enter(request, polls_have_ttl)
if not score then return 2 end
local budget = tonumber(request.max_skipped)
for _, number in ipairs(free) do
    local entry
    entry, budget = offer(request, KEYS[3 + number], number, budget)
    if entry == request.entry then return { number, score } end
    if entry and not soonest then holder, soonest = split_entry(entry), ttl end
end
local before = redis.call('ZRANK', queue, request.entry)
if budget == 0 then return position(before, score, entered, now, '', true, polls_have_ttl) end
-- Only the first waiter needs the slots' TTLs. Read at most 32 of them; a later poll finds any
-- expiry that is missed.
local examined = 0
for number = 0, permits - 1 do
    local held = values[number + 1]
    if held and examined < (before == 0 and 32 or 1) then
        examined = examined + 1
        local left = redis.pcall('PTTL', KEYS[3 + number])
        if type(left) == 'table' or left < 0 then left = nil end
        if not holder or left and (not soonest or left < soonest) then holder, soonest = held, left end
    end
end
if type(holder) == 'string' then holder = string.sub(holder, 1, 64) end
return position(before, score, entered, now, '', false, polls_have_ttl, holder, soonest)
