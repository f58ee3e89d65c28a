-- Sets the key if it is absent, or extends its TTL if it already has this owner.
-- KEYS: key. ARGV: owner, TTL in ms.
-- Returns 1 on success, { holder, remaining ms } if the key is taken, or an error.
local held, failed = read_holder(KEYS[1])
if failed then return failed end
if held == ARGV[1] then
    local done = extend_ttl(KEYS[1], ARGV[2])
    if done ~= 0 then return done end
    held = false
end
if held == false then
    redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
    return 1
end
-- The remaining TTL is only a hint, so do not fail if an ACL forbids PTTL.
local left = redis.pcall('PTTL', KEYS[1])
if type(left) == 'table' then left = -1 end
return { held, left }
