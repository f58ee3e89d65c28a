-- Raises a count and its TTL. Neither is ever lowered, because the call may run long after it was
-- sent.
-- KEYS: count. ARGV: number, TTL in ms. Returns 1.
local count = math.max(tonumber(redis.call('GET', KEYS[1]) or 0) or 0, tonumber(ARGV[1]))
local ttl = math.max(redis.call('PTTL', KEYS[1]), tonumber(ARGV[2]))
redis.call('SET', KEYS[1], string.format('%.0f', count), 'PX', string.format('%.0f', ttl))
return 1
