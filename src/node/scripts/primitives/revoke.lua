-- Replaces a key's value with its tombstone, and keeps the TTL.
-- KEYS: key. ARGV: value.
-- Returns { remaining ms } if the key now has the tombstone, 0 if it is absent, or { holder, -1 }.
local key, tombstone = KEYS[1], 'revoked:' .. ARGV[1]
local held, failed = read_holder(key)
if failed then return failed end
local left = redis.call('PTTL', key)
if not held or left == -2 then return 0 end
if left == -1 or held ~= ARGV[1] and held ~= tombstone then return { held, -1 } end
-- Without XX, a key that expired during this script would come back without an expiry.
local done = redis.pcall('SET', key, tombstone, 'XX', 'KEEPTTL')
if type(done) == 'table' and done.err then
    if string.find(done.err, 'OOM') then
        -- At maxmemory, SET is allowed only after the script has written something, so write the
        -- TTL first. Add a millisecond, so that the key does not expire early.
        left = left + 1
        redis.call('PEXPIRE', key, left)
    end
    done = redis.call('SET', key, tombstone, 'XX', 'KEEPTTL')
end
return done and { left } or 0
