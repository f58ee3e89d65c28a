-- Precedes hand_over.lua for a slot of a semaphore. It takes the owner's entry and offer out of the semaphore's queue. If the
-- slot is the owner's or free, it offers the slot to the first waiter there, unless the slot has a queue of its own.
-- KEYS: those of hand_over.lua, then the semaphore's queue and its hash. ARGV: those of hand_over.lua, then the slot's number.
if redis.pcall('EXISTS', KEYS[5]) ~= 0 then
    local slot, queue, lives, number = KEYS[1], KEYS[4], KEYS[5], tonumber(ARGV[6])
    local owner, client = ARGV[1], ARGV[2]
    local gone = redis.pcall('ZREM', queue, owner .. client)
    if type(gone) == 'table' then
        -- If the server takes no writes at present, the client has to ask again.
        for _, code in ipairs({ 'MISCONF', 'NOREPLICAS', 'READONLY' }) do
            if string.find(gone.err, code) then return gone end
        end
    end
    -- The release works even if the user may not use the queue, or the server is full.
    local able, released = pcall(function()
        local poll = gone == 1 and redis.call('HGET', lives, client)
        if poll then leave(lives, client, poll, 1) end
        local time = redis.call('TIME')
        local now = time[1] * 1000 + math.floor(time[2] / 1000)
        local function pass_on(key, at) return offer(queue, lives, key, at, now, now + ARGV[3], ARGV[4], tonumber(ARGV[5])) end
        if not withdraw(lives, number, owner) and gone == 0 and string.sub(owner, 1, 4) == '5107' then
            -- The waiter may be leaving before it has heard of its offer. That slot was free a moment ago.
            for other = 0, tonumber(string.sub(owner, 5, 6), 16) do
                if withdraw(lives, other, owner) then pass_on(string.match(slot, '^.*:') .. other, other) end
            end
        end
        local held, failed = found(slot)
        if failed or held and held ~= owner or redis.pcall('EXISTS', KEYS[2]) == 1 then return end
        local next = offered(lives, number, now)
        if next and string.sub(next, 33) == NOBODY then
            redis.call('HDEL', lives, '@' .. number)
            next = nil
        end
        next = next or pass_on(slot, number)
        return next and held and redis.call('DEL', slot)
    end)
    if able and released then return 2 end
end
