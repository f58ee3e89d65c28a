-- Deletes each key that holds its owner.
-- KEYS: the keys, then the queue hashes of the first ones, whose release asks for waiters. ARGV: an owner for each key.
-- Returns 1 if all were deleted and no client waits, and otherwise what release.lua returns, for each key.
local spread, count = table.unpack or unpack, #ARGV
local values, all = redis.call('MGET', spread(KEYS, 1, count)), true
for i = 1, count do
    if values[i] ~= ARGV[i] then all = false end
end
if all and (#KEYS == count or redis.pcall('EXISTS', spread(KEYS, count + 1)) == 0) then
    redis.call('DEL', spread(KEYS, 1, count))
    return 1
end
for i = 1, count do
    if values[i] == ARGV[i] then
        redis.call('DEL', KEYS[i])
        values[i] = KEYS[count + i] and redis.pcall('EXISTS', KEYS[count + i]) == 1 and 2 or 1
    else
        values[i] = refusal(KEYS[i], ARGV[i])
    end
end
return values
