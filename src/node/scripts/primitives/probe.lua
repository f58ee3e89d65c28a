-- Returns an array with 1 for each of KEYS that exists, and 0 for the others.
-- Most names that are inspected are no semaphore's, and one command shows that.
local taken, unpack_keys = {}, table.unpack or unpack
local has_any = redis.call('EXISTS', unpack_keys(KEYS)) > 0
for i, key in ipairs(KEYS) do taken[i] = has_any and redis.call('EXISTS', key) or 0 end
return taken
