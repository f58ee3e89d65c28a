-- Returns an array with 1 for each of KEYS that exists, and 0 for the others.
-- Most names that are inspected are no semaphore's, and one command can show that. But it repeats
-- the cache misses if it finds a key. So the first keys, which most semaphores use, go one by one.
local FIRST, taken, is_any_taken, is_rest_free = 16, {}, false, false
for i, key in ipairs(KEYS) do
    if i == FIRST + 1 and not is_any_taken then
        is_rest_free = redis.call('EXISTS', (table.unpack or unpack)(KEYS, i)) == 0
    end
    taken[i] = is_rest_free and 0 or redis.call('EXISTS', key)
    is_any_taken = is_any_taken or taken[i] == 1
end
return taken
