-- Runs before hand_over.lua for the gate of a read-write lock, with the same KEYS and ARGV. If the
-- gate is about to go to a reader, also wakes the readers directly behind it. They need no
-- reservation, because the first one's blocks the next writer.
pcall(function()
    local gate, queue, polls, own = KEYS[1], KEYS[2], KEYS[3], ARGV[1] .. ARGV[2]
    local entries = redis.call('ZRANGE', queue, 0, 256)
    if #entries < 2 then return end
    local held, failed = read_holder(gate)
    if failed or held and held ~= ARGV[1] then return end
    local time, is_first = redis.call('TIME'), true
    local now = time[1] * 1000 + math.floor(time[2] / 1000)
    for _, member in ipairs(entries) do
        if member ~= own then
            if string.sub(member, 1, 4) ~= '7EAD' then return end
            local client = string.sub(member, 33)
            local poll = redis.call('HGET', polls, client)
            -- Wake only clients that listen for wake-ups and have polled within SILENT_AFTER
            -- (3000 ms). The others stay in the queue for hand_over.lua.
            local listens = poll and string.sub(poll, 1, 1) == 'w' and now - tonumber(string.sub(poll, 2, 14)) <= 3000
            if listens and not is_first and redis.call('PUBLISH', ARGV[4] .. client, string.sub(member, 1, 32) .. gate) > 0 then
                redis.call('ZREM', queue, member)
                leave(polls, client, poll, 1)
            end
            is_first = is_first and not listens
        end
    end
end)
