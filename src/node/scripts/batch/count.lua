-- Raises fencing counters, behind the SETs of their locks.
-- KEYS: the counters. ARGV: the least TTL of a counter and that of a new one, in ms, then a candidate for each.
-- Returns 1 if each counter rose to its candidate and has the least TTL, and otherwise 1 or 0 for each. After a 0 the client
-- runs fenced_claim.lua.
local least, raised, all = tonumber(ARGV[1]), {}, true
local are_new = redis.pcall('EXISTS', (table.unpack or unpack)(KEYS)) == 0
for i, counter in ipairs(KEYS) do
    raised[i] = 0
    if redis.pcall('ZADD', counter, 'GT', 'CH', ARGV[i + 2], 'n') == 1 then
        local ttl = are_new and -1 or redis.call('PTTL', counter)
        if ttl == -1 then raised[i] = redis.call('PEXPIRE', counter, ARGV[2]) end
        if ttl >= least then raised[i] = 1 end
    end
    all = all and raised[i] == 1
end
return all and 1 or raised
