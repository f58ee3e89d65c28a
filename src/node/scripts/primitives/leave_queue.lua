-- Removes an owner's queue entry, if it has one, without touching the lock's key.
-- KEYS: queue, polls. ARGV: owner, client. Returns 1.
if redis.call('ZREM', KEYS[1], ARGV[1] .. ARGV[2]) == 1 then write_poll(KEYS[2], read_poll(KEYS[2], ARGV[2]), -1) end
return 1
