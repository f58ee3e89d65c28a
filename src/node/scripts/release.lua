-- Deletes the key if it has this owner.
-- KEYS: key, and optionally its queue's hash. ARGV: owner.
-- Returns 1 if deleted, 2 if deleted and a client may be waiting, or the refusal from
-- check_owner.lua.
-- For speed, the common case precedes all function definitions, and numbers are passed as strings.
local held = redis.pcall('GETRANGE', KEYS[1], '0', '63')
-- An ACL may forbid GETRANGE.
if type(held) == 'table' then held = redis.pcall('GET', KEYS[1]) end
if held == ARGV[1] then
    redis.call('DEL', KEYS[1])
    -- If EXISTS is forbidden, assume that nobody waits.
    if KEYS[2] and redis.pcall('EXISTS', KEYS[2]) == 1 then return 2 end
    return 1
end
