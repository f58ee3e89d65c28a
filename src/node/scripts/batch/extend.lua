-- Extends a batch of locks without fencing tokens: each key that still has its owner.
-- KEYS: the lock keys. ARGV: per key, its owner and TTL in ms.
-- Returns 1 if all were extended. Otherwise returns extend.lua's reply per key, with errors as strings.
local replies, all = redis.call('MGET', (table.unpack or unpack)(KEYS)), true
for i, key in ipairs(KEYS) do
    local owner, ttl, reply = ARGV[2 * i - 1], ARGV[2 * i], 1
    -- GT also changes nothing if the key has a longer TTL or none, so a 0 is not yet a refusal.
    if replies[i] ~= owner or redis.pcall('PEXPIRE', key, ttl, 'GT') ~= 1 then
        reply = check_owner(key, owner) or extend_ttl(key, ttl)
        if type(reply) == 'table' and reply.err then reply = reply.err end
        all = all and reply == 1
    end
    replies[i] = reply
end
return all and 1 or replies
