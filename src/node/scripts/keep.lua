-- A part of fenced_claim.lua, extend.lua and raise.lua. A fencing counter is a sorted set, and the score of its member 'n' is
-- the number. So a plain ZADD GT can raise it, too.
-- The first release stored a string instead: the number, a space and an owner. It is converted when its number rises, which
-- only the holder of the key can cause.

-- Returns the number of a counter in either format, or a table with `err`.
local function read_counter(counter)
    local stored = redis.pcall('ZSCORE', counter, 'n')
    if type(stored) ~= 'table' then return tonumber(stored or 0) end
    local legacy = string.match(tostring((found(counter))), '^(%d+) %x+$')
    return legacy and tonumber(legacy) or stored
end

-- Sets the number of a counter if it is `higher` than before, and the counter's life in ms. Call read_counter first.
-- Returns a table with `err` if that failed.
local function keep(call, counter, number, higher, life)
    local done = higher and redis.pcall('ZADD', counter, number, 'n')
    if type(done) == 'table' then
        -- Only this error proves that ZADD is allowed, so that the string is never deleted without a replacement.
        if string.find(done.err, 'WRONGTYPE') then call('DEL', counter) end
        done = call('ZADD', counter, number, 'n')
    end
    if type(done) ~= 'table' then done = call('PEXPIRE', counter, life) end
    -- The counter's life ended just now.
    if done == 0 then return keep(call, counter, number, true, life) end
    return done
end
