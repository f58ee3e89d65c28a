-- Raises the fencing counter to at least a token, if the key has this owner.
-- KEYS: key, counter. ARGV: owner, token, counter TTL in ms.
-- Returns 1 on success, or the refusal from check_owner.lua.
local other = check_owner(KEYS[1], ARGV[1])
if other then return other end
return raise_counter(redis.call, KEYS[2], ARGV[2], ARGV[3])
