-- Raise a count and its TTL, and lower neither: the call may execute long after it was sent.
-- KEYS: count. ARGV: number, TTL in ms. Replies 1.
local count = math.max(tonumber(redis.call('GET', KEYS[1]) or 0) or 0, tonumber(ARGV[1]))
local ttl = math.max(redis.call('PTTL', KEYS[1]), tonumber(ARGV[2]))
redis.call('SET', KEYS[1], string.format('%.0f', count), 'PX', string.format('%.0f', ttl))
return 1
