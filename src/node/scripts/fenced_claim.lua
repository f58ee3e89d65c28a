-- Claims a lock and updates its fencing counter. Sets the key if it is absent, or extends its TTL
-- if it already has this owner.
-- With a candidate, the counter becomes max(stored + 1, candidate). With a token, it is raised to
-- at least the token. The client bounds the candidate, because it knows the clocks of all nodes.
-- KEYS: key, counter.
-- ARGV: owner, TTL in ms, counter TTL in ms, then either the candidate in µs, or '' and the token.
-- Returns the new counter value, 0 if the counter is exhausted or has the wrong type, or { holder,
-- remaining ms } as claim.lua does.
local call, owner = redis.call, ARGV[1]
local number = read_counter(KEYS[2])
if type(number) == 'table' then
    -- A key of the wrong type is reported as 0. Any other failure to read it is an error.
    if string.find(number.err, 'WRONGTYPE') then return 0 end
    return number
end
local next = ARGV[5] and math.max(number, tonumber(ARGV[5])) or math.max(number + 1, tonumber(ARGV[4]))
-- Stop short of 2^53, above which Lua's numbers are not exact.
if next >= 9e15 then return 0 end

if not call('SET', KEYS[1], owner, 'NX', 'PX', ARGV[2]) then
    local held, failed = read_holder(KEYS[1])
    if failed then return failed end
    local done = 0
    if held == owner then done = extend_ttl(KEYS[1], ARGV[2]) end
    if type(done) == 'table' then return done end
    if held and held ~= owner then
        -- The remaining TTL is only a hint, so do not fail if an ACL forbids PTTL.
        local left = redis.pcall('PTTL', KEYS[1])
        if type(left) == 'table' then left = -1 end
        return { held, left }
    end
    if done == 0 then call('SET', KEYS[1], owner, 'PX', ARGV[2]) end
end

-- If the counter is ahead of this node's clock, add the difference to its TTL.
local time = call('TIME')
local ahead, counter_ttl = next - time[1] * 1000000 - time[2], ARGV[3]
if ahead > 0 then counter_ttl = string.format('%.0f', counter_ttl + math.floor(ahead / 1000)) end
write_counter(call, KEYS[2], next, next > number, counter_ttl)
return next
