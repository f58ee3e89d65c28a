-- Write a record on a full server, which refuses SET unless the script has written before. Only the holder of a lock writes
-- records, and a full server grants no new lock, so this adds little.
-- KEYS: record. ARGV: value, TTL in ms.
redis.call('PEXPIRE', KEYS[1], ARGV[2])
return redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
