-- Lists some of a hash's fields. The reply to HKEYS itself could be too large for a client.
-- KEYS: the hash. ARGV: the most fields to return.
local fields = redis.call('HKEYS', KEYS[1])
return { unpack(fields, 1, math.min(#fields, tonumber(ARGV[1]))) }
