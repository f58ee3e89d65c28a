-- Runs before hand_over.lua for the gate of a read-write lock, with the same KEYS and ARGV. If the
-- gate is about to go to a reader, also wakes the readers directly behind it. They need no
-- reservation, because the first one's blocks the next writer.
pcall(function()
    local gate, queue, polls, own = KEYS[1], KEYS[2], KEYS[3], ARGV[1] .. ARGV[2]
    local entries = redis.call('ZRANGE', queue, '0', '256')
    if #entries < 2 then return end
    local held, failed = read_holder(gate)
    if failed or held and held ~= ARGV[1] then return end
    local is_first, now = true, read_clock()
    for _, entry in ipairs(entries) do
        if entry ~= own then
            local owner, client = split_entry(entry)
            if string.sub(owner, 1, 4) ~= '7EAD' then return end
            local poll, is_live = read_poll(polls, client, now)
            -- Waiters that cannot be woken stay in the queue for hand_over.lua.
            local listens = is_live and poll.mode == 'w'
            local outcome = listens and not is_first and wake(ARGV[4], poll, owner, gate)
            if outcome == 'blocked' then return end
            if outcome == 'served' then
                redis.call('ZREM', queue, entry)
                write_poll(polls, poll, -1)
            end
            is_first = is_first and not listens
        end
    end
end)
