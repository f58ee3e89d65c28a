-- Removes an owner's entry from a queue, if it has one, and leaves the lock's key alone.
-- KEYS: queue, lives. ARGV: owner, client. Replies 1.
if redis.call('ZREM', KEYS[1], ARGV[1] .. ARGV[2]) == 1 then
    local record = redis.call('HGET', KEYS[2], ARGV[2])
    if record then leave(KEYS[2], ARGV[2], record, 1) end
end
return 1
