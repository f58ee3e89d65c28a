-- Raises the fencing counters of a batch of locks, whose SET commands were sent just before.
-- KEYS: the counters.
-- ARGV: the minimum TTL of a counter in ms, the TTL of a new one, then one candidate per counter.
-- Returns 1 if every counter rose to its candidate and has the minimum TTL. Otherwise returns 1 or
-- 0 per counter; after a 0, the client runs fenced_claim.lua.
local min_ttl, raised, all = tonumber(ARGV[1]), {}, true
local are_new = redis.pcall('EXISTS', (table.unpack or unpack)(KEYS)) == 0
for i, counter in ipairs(KEYS) do
    raised[i] = 0
    if redis.pcall('ZADD', counter, 'GT', 'CH', ARGV[i + 2], 'n') == 1 then
        local ttl = are_new and -1 or redis.call('PTTL', counter)
        if ttl == -1 then raised[i] = redis.call('PEXPIRE', counter, ARGV[2]) end
        if ttl >= min_ttl then raised[i] = 1 end
    end
    all = all and raised[i] == 1
end
return all and 1 or raised
