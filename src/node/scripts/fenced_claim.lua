-- Claim a lock together with its fencing counter. Set the key if it is absent. If it already has this owner, lengthen its
-- life to the full TTL. The counter becomes max(stored + 1, candidate). If there is a token instead of a candidate, the
-- counter is raised to at least the token. The node does not limit the candidate by its clock: the client does that, since
-- it knows the clocks of all nodes.
-- KEYS: key, counter. ARGV: owner, TTL in ms, life of the counter in ms, candidate in µs, or '' and the token.
-- Answers the counter if done, 0 if the counter is at its end or not a counter, or { found value, remaining ms } like
-- claim.lua.
local call, owner = redis.call, ARGV[1]
local number = read_counter(KEYS[2])
if type(number) == 'table' then
    -- A key of another type is not a counter. A key that may not be read is an error.
    if string.find(number.err, 'WRONGTYPE') then return 0 end
    return number
end
local next = ARGV[5] and math.max(number, tonumber(ARGV[5])) or math.max(number + 1, tonumber(ARGV[4]))
-- Close to 2^53, after which numbers are no longer exact.
if next >= 9e15 then return 0 end

if not call('SET', KEYS[1], owner, 'NX', 'PX', ARGV[2]) then
    local held, failed = found(KEYS[1])
    if failed then return failed end
    local done = 0
    if held == owner then done = lengthen(KEYS[1], ARGV[2]) end
    if type(done) == 'table' then return done end
    if held and held ~= owner then
        -- An ACL may forbid PTTL. That is no reason to fail, since the remaining life is only a hint.
        local left = redis.pcall('PTTL', KEYS[1])
        if type(left) == 'table' then left = -1 end
        return { held, left }
    end
    if done == 0 then call('SET', KEYS[1], owner, 'PX', ARGV[2]) end
end

-- The counter is kept after this node's time and after its own time.
local time = call('TIME')
local ahead, life = next - time[1] * 1000000 - time[2], ARGV[3]
if ahead > 0 then life = string.format('%.0f', life + math.floor(ahead / 1000)) end
keep(call, KEYS[2], next, next > number, life)
return next
