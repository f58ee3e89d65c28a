-- Returns an array with 1 for each of KEYS that exists, and 0 for the others.
local taken = {}
for i, key in ipairs(KEYS) do taken[i] = redis.call('EXISTS', key) end
return taken
