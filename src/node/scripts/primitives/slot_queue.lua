-- Enters or polls a semaphore's queue, or takes over a previous owner's entry. Offers free slots to
-- the first waiters, without changing the slots' keys.
-- KEYS: queue, its hash, the slots, then the slots' own queues.
-- ARGV: as for queue.lua.
-- Returns the same as queue.lua, or 3 if the slots' own queues are in use. The reported holder is
-- that of the slot that expires first. If a slot is offered to this owner, returns { slot number },
-- followed by the entry's score if this poll made the offer.
local queue, polls, permits = KEYS[1], KEYS[2], #KEYS / 2 - 1
local owner, client, earlier = ARGV[1], ARGV[2], ARGV[4]
local member, unpack_keys = owner .. client, table.unpack or unpack
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)

-- Plain locks and clients of earlier releases queue for individual slots. While they do, the
-- semaphore's waiters must use those queues too.
local slot_queues = redis.pcall('EXISTS', unpack_keys(KEYS, 3 + permits))
if type(slot_queues) == 'number' and slot_queues > 0 then
    for i = 3 + permits, #KEYS do
        for _, entry in ipairs(redis.call('ZRANGE', KEYS[i], 0, 15)) do
            if string.sub(entry, 1, 4) ~= '5107' then return 3 end
        end
    end
end

-- Each poll renews QUEUE_TTL (60 s).
local polls_existed = redis.call('EXPIRE', polls, 60)
local poll_prefix = (ARGV[3] == '1' and 'p' or 'w') .. string.format('%.0f', now)
for number = 0, earlier == '' and -1 or permits - 1 do
    local began = withdraw(polls, number, earlier)
    if began then
        local pause = math.min(math.max(now - began, 10), tonumber(ARGV[6]))
        redis.call('HSET', polls, '@' .. number, string.format('%s%s%.0f%.0f', earlier, NOBODY, now, now + pause))
        -- If the offer was the hash's only field, HSET has recreated it without a TTL.
        redis.call('EXPIRE', polls, 60)
    end
end

local values = redis.pcall('MGET', unpack_keys(KEYS, 3, 2 + permits))
-- If an ACL forbids MGET, read the slots one by one.
for i = 1, values.err and permits or 0 do values[i] = read_holder(KEYS[2 + i]) end

-- Each owner starts its search at a different slot. A slot may be free only on this node, and a
-- retry with a new owner then tries another one.
local first, free, holder, soonest = tonumber(string.sub(owner, 31), 16), {}, nil, nil
for step = 0, permits - 1 do
    local number = (first + step) % permits
    if not values[number + 1] then
        local waiter, lapses = offered(polls, number, now)
        if waiter == member then
            local poll = redis.call('HGET', polls, client)
            if poll then redis.call('HSET', polls, client, poll_prefix .. string.sub(poll, 15)) end
            return { number }
        elseif not waiter then
            -- MGET reports a key of another type as absent, so check that the slot is really free.
            local held, failed = read_holder(KEYS[3 + number])
            if failed then return failed end
            if held then values[number + 1] = held else free[#free + 1] = number end
        elseif not soonest or lapses - now < soonest then
            holder, soonest = string.sub(waiter, 1, 32), lapses - now
        end
    end
end
