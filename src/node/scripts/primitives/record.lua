-- Writes a record on a server at maxmemory, which refuses SET unless the script has already
-- written. This adds little memory: a full server grants no new locks, so only their last holders
-- write new records, and each client has few copies.
-- KEYS: record. ARGV: value, TTL in ms, and a third argument for a copy, which replaces nothing.
if ARGV[3] and redis.call('PTTL', KEYS[1]) ~= -2 then return nil end
redis.call('PEXPIRE', KEYS[1], ARGV[2])
return redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
