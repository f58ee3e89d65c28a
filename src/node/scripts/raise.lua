-- Raise the fencing counter to at least a token, if the key has this owner.
-- KEYS: key, counter. ARGV: owner, token, life of the counter in ms.
-- Answers 1 if done, and otherwise as ours.lua says.
local other = refusal(KEYS[1], ARGV[1])
if other then return other end
return lift(redis.call, KEYS[2], ARGV[2], ARGV[3])
