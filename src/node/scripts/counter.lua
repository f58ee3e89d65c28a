-- Reads and writes fencing counters. A counter is the score of member 'n' in a sorted set, so that
-- a plain ZADD GT can raise it too. The first release stored a string instead: the number, a space
-- and an owner. That is converted when the number rises, which only the lock's holder can cause.

-- Returns a counter's value in either format, 0 if it is absent, or an error table.
local function read_counter(counter)
    local stored = redis.pcall('ZSCORE', counter, 'n')
    if type(stored) ~= 'table' then return tonumber(stored or 0) end
    local legacy = string.match(tostring((read_holder(counter))), '^(%d+) %x+$')
    return legacy and tonumber(legacy) or stored
end

-- Stores `number` if `higher` is true, and sets the counter's TTL in ms. Call read_counter first.
-- Returns an error table on failure.
local function write_counter(call, counter, number, higher, counter_ttl)
    local done = higher and redis.pcall('ZADD', counter, number, 'n')
    if type(done) == 'table' then
        -- Delete a legacy string only after WRONGTYPE, which proves that ZADD is allowed to replace
        -- it.
        if string.find(done.err, 'WRONGTYPE') then call('DEL', counter) end
        done = call('ZADD', counter, number, 'n')
    end
    if type(done) ~= 'table' then done = call('PEXPIRE', counter, counter_ttl) end
    -- The counter expired during this script, so write it again.
    if done == 0 then return write_counter(call, counter, number, true, counter_ttl) end
    return done
end
