-- Runs one step of SCAN, and returns only the locks. Filtering here saves a request per key.
-- ARGV: cursor, pattern, count, the client's prefix, index of the last record byte to read.
-- Returns { next cursor, then per lock: key, value, remaining ms, waiters, holder record }, or 0 if
-- that would exceed the client's reply size limit.
local page = redis.call('SCAN', ARGV[1], 'MATCH', ARGV[2], 'COUNT', ARGV[3], 'TYPE', 'string')
local call, find, reply, size = redis.pcall, string.find, { page[1] }, 0

local function optional(default, value)
    return type(value) == type(default) and value or default
end
for _, key in ipairs(page[2]) do
    local value = call('GETRANGE', key, '0', '63')
    if type(value) == 'table' then
        -- SCAN also returns keys that this user's ACL does not allow it to read. Skip those.
        if not (find(value.err, '[Nn]o permissions to access') or find(value.err, "can't access at least one of the keys")) then
            return value
        end
    elseif #value == 32 and find(value, '^[0-9A-F]+$') or value == 'redquorum:readers' or find(value, '^revoked:') then
        local base = ARGV[4] .. '{' .. key .. '}'
        if find(key, '^[^{]*{[^}]+}') then base = find(key, '}:*$') and key .. ':' or key end
        local record = optional('', call('GETRANGE', base .. ':redquorum:holder', '0', ARGV[5]))
        size = size + #key + #record + 600
        if size > 200000 then return 0 end
        local n = #reply
        reply[n + 1], reply[n + 2], reply[n + 3] = key, value, optional(-1, call('PTTL', key))
        reply[n + 4], reply[n + 5] = optional(0, call('ZCARD', base .. ':redquorum:line')), record
    end
end
return reply
