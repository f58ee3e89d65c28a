-- Runs before hand_over.lua for a semaphore slot, and removes the owner's entry and offer from the
-- semaphore's queue. If the slot is free or the owner's, and has no queue of its own, offers it to
-- the semaphore's first waiter.
-- KEYS: those of hand_over.lua, then the semaphore's queue and its hash.
-- ARGV: those of hand_over.lua, then the slot number.
-- Returns as hand_over.lua does, unless that script must still run.
if redis.pcall('EXISTS', KEYS[5]) ~= 0 then
    local slot, queue, polls, number = KEYS[1], KEYS[4], KEYS[5], ARGV[6]
    local owner, client = ARGV[1], ARGV[2]
    local removed = redis.pcall('ZREM', queue, owner .. client)
    if type(removed) == 'table' then
        -- If the server temporarily rejects writes, return the error so that the client retries.
        for _, code in ipairs({ 'MISCONF', 'NOREPLICAS', 'READONLY' }) do
            if string.find(removed.err, code) then return removed end
        end
    end
    -- Use pcall, so that the release still works if the queue is forbidden or the server is full.
    local ok, reply = pcall(function()
        if removed == 1 then write_poll(polls, read_poll(polls, client), -1) end
        local request = { queue = queue, polls = polls, now = read_clock(), ttl = ARGV[3], channels = ARGV[4] }
        local function pass_on(key, at) return offer(request, key, at, tonumber(ARGV[5])) end
        -- The owners of a semaphore's waiters start with '5107'.
        local is_waiter = string.sub(owner, 1, 4) == '5107'
        if not withdraw(polls, number, owner) and removed == 0 and is_waiter then
            -- A waiter that leaves may have an offer for another slot that it has not seen yet, so
            -- pass that offer on.
            for other = 0, tonumber(string.sub(owner, 5, 6), 16) do
                if withdraw(polls, other, owner) then pass_on(string.match(slot, '^.*:') .. other, other) end
            end
        end
        local held, failed = read_holder(slot)
        local is_taken = held and held ~= owner
        if failed or is_taken and is_waiter or redis.pcall('EXISTS', KEYS[2]) == 1 then return end
        if is_taken then return redis.call('ZCARD', queue) > 0 and { held, -1, 1 } end
        local waiter, recipient, began, ends = read_offer(polls, number)
        -- The waiter could not use its offer while this owner had the slot, so the offer's time starts
        -- again. That stops after SILENT_AFTER (3000 ms), or newcomers could keep a dead waiter's offer alive.
        if held and waiter and request.now - began <= 3000 then
            write_offer(request, number, waiter .. recipient, math.max(tonumber(request.ttl), ends - request.now), began)
        elseif waiter and not offered(polls, number, request.now) then
            recipient = nil
        end
        if recipient and string.find(recipient, '^0+$') then
            redis.call('HDEL', polls, '@' .. number)
            recipient = nil
        end
        return (recipient or pass_on(slot, number)) and held and redis.call('DEL', slot) and 2
    end)
    if ok and reply then return reply end
end
