-- Returns the first 64 bytes of a key's value, false if the key is absent, 0 if it has another
-- type, or nil and the error if it cannot be read. An owner fits in 64 bytes; a foreign value may
-- be long enough to block the server.
local function read_holder(key)
    local held = redis.pcall('GETRANGE', key, '0', '63')
    -- Fall back on GET, because GETRANGE returns '' for an absent key, and an ACL may forbid it.
    if held == '' or type(held) == 'table' then held = redis.pcall('GET', key) end
    if type(held) == 'table' then
        if not string.find(held.err, 'WRONGTYPE') then return nil, held end
        return 0
    end
    return held and string.sub(held, 1, 64)
end
