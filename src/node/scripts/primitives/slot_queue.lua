-- Enter the queue of a semaphore, poll it, or take over the entry of an earlier owner. Free slots are offered to the first
-- waiters. No slot's key is changed.
-- KEYS: queue, its hash, the slots, and then the slots' own queues. ARGV: as for queue.lua.
-- Replies as queue.lua does, but with { number } if that slot is offered to the owner, and with 3 if the slots' own queues are
-- in use. The reported holder is that of the slot that may be free first.
local queue, lives, permits = KEYS[1], KEYS[2], #KEYS / 2 - 1
local owner, client, earlier = ARGV[1], ARGV[2], ARGV[4]
local member, spread = owner .. client, table.unpack or unpack
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)

-- Plain locks and earlier releases wait for single slots. While they do, the semaphore's waiters must stand in line with them.
local slot_queues = redis.pcall('EXISTS', spread(KEYS, 3 + permits))
if type(slot_queues) == 'number' and slot_queues > 0 then
    for i = 3 + permits, #KEYS do
        for _, entry in ipairs(redis.call('ZRANGE', KEYS[i], 0, 15)) do
            if string.sub(entry, 1, 4) ~= '5107' then return 3 end
        end
    end
end

local ends = redis.call('EXPIRE', lives, 60)
local looks = (ARGV[3] == '1' and 'p' or 'w') .. string.format('%.0f', now)
for number = 0, earlier == '' and -1 or permits - 1 do
    local began = withdraw(lives, number, earlier)
    if began then
        local pause = math.min(math.max(now - began, 10), tonumber(ARGV[6]))
        redis.call('HSET', lives, '@' .. number, string.format('%s%s%.0f%.0f', earlier, NOBODY, now, now + pause))
        -- The hash is new if the offer was its only field.
        redis.call('EXPIRE', lives, 60)
    end
end

local values = redis.pcall('MGET', spread(KEYS, 3, 2 + permits))
-- An ACL may forbid MGET.
for i = 1, values.err and permits or 0 do values[i] = found(KEYS[2 + i]) end

-- A slot may be free on this node only. Each owner starts at another one, so that the waiter's next try can avoid it.
local first, free, holder, soonest = tonumber(string.sub(owner, 31), 16), {}, nil, nil
for step = 0, permits - 1 do
    local number = (first + step) % permits
    if not values[number + 1] then
        local waiter, lapses = offered(lives, number, now)
        if waiter == member then
            local poll = redis.call('HGET', lives, client)
            if poll then redis.call('HSET', lives, client, looks .. string.sub(poll, 15)) end
            return { number }
        elseif not waiter then
            -- MGET reports a key of another type as absent.
            local held, failed = found(KEYS[3 + number])
            if failed then return failed end
            if held then values[number + 1] = held else free[#free + 1] = number end
        elseif not soonest or lapses - now < soonest then
            holder, soonest = string.sub(waiter, 1, 32), lapses - now
        end
    end
end
