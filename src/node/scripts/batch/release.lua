-- Releases a batch of locks: deletes each key that still has its owner.
-- KEYS: the lock keys, then the queue hashes of the leading ones that check for waiters.
-- ARGV: one owner per lock key.
-- Returns 1 if all were deleted and no client waits. Otherwise returns release.lua's reply per key.
local unpack_keys, count = table.unpack or unpack, #ARGV
local values, all = redis.call('MGET', unpack_keys(KEYS, 1, count)), true
for i = 1, count do
    if values[i] ~= ARGV[i] then all = false end
end
if all and (#KEYS == count or redis.pcall('EXISTS', unpack_keys(KEYS, count + 1)) == 0) then
    redis.call('DEL', unpack_keys(KEYS, 1, count))
    return 1
end
for i = 1, count do
    if values[i] == ARGV[i] then
        redis.call('DEL', KEYS[i])
        values[i] = KEYS[count + i] and redis.pcall('EXISTS', KEYS[count + i]) == 1 and 2 or 1
    else
        values[i] = check_owner(KEYS[i], ARGV[i])
    end
end
return values
