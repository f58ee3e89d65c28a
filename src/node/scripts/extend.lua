-- Extends the TTL of each key that still has its owner, but never shortens it. For a fenced lock,
-- first raises its counter to at least the token.
-- KEYS: the lock keys, then the counters of the fenced ones.
-- ARGV: per key, its owner and TTL in ms. Then per counter, its key's index, the token, and the
--   counter's TTL in ms.
-- Returns 1 on success, or the refusal from check_owner.lua. For several keys, returns an array of
-- these, with errors as strings.
local n = 3 * #KEYS - #ARGV
local fences = {}
for i = n + 1, #KEYS do
    local at = 2 * n + 3 * (i - n)
    fences[tonumber(ARGV[at - 2])] = { KEYS[i], ARGV[at - 1], ARGV[at] }
end
local function extend(i)
    local key, owner, ttl, fence = KEYS[i], ARGV[2 * i - 1], ARGV[2 * i], fences[i]
    local other = check_owner(key, owner)
    if other then return other end
    if fence then
        local raised = raise_counter(redis.pcall, fence[1], fence[2], fence[3])
        if type(raised) == 'table' then return raised end
    end
    return extend_ttl(key, ttl)
end
if n == 1 then return extend(1) end
local replies = {}
for i = 1, n do
    local reply = extend(i)
    if type(reply) == 'table' and reply.err then reply = reply.err end
    replies[i] = reply
end
return replies
