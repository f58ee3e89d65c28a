-- Writes a record on a server at maxmemory, which refuses SET unless the script has already
-- written. This adds little memory: only lock holders write records, and a full server grants no
-- new locks.
-- KEYS: record. ARGV: value, TTL in ms.
redis.call('PEXPIRE', KEYS[1], ARGV[2])
return redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
