-- Extends a key's TTL to at least `ttl` ms, but never shortens it. A key without a TTL gets one.
-- Returns 1 on success, 0 if the key is absent, or an error table if the TTL is unchanged. Some
-- servers expire keys while a script runs, so a key that was just read may be absent.
local function extend_ttl(key, ttl)
    local left = redis.pcall('PTTL', key)
    if type(left) == 'number' then
        if left >= tonumber(ttl) then return 1 end
        return redis.pcall('PEXPIRE', key, ttl)
    end
    -- PTTL is forbidden, and shortening the TTL would be unsafe. Redis 7.0 and later can compare
    -- for us.
    local done = redis.pcall('PEXPIRE', key, ttl, 'GT')
    if done == 0 then done = redis.pcall('PEXPIRE', key, ttl, 'NX') end
    if type(done) == 'table' then
        return redis.error_reply('ERR script: PTTL is forbidden, and PEXPIRE with a condition failed: ' .. done.err)
    end
    -- Neither command changed the TTL: either it is already longer, or the key is gone.
    if done == 0 and redis.pcall('GET', key) then done = 1 end
    return done
end
