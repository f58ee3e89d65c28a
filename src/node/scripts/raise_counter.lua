-- Raises a fencing counter to at least `token`, and sets its TTL to `counter_ttl` ms plus however far the
-- counter is ahead of this node's clock.
-- Pass redis.call as `call` to abort the script if a write fails, or redis.pcall to get the error
-- back. Returns an error table if the key is not a counter or could not be written.
local function raise_counter(call, counter, token, counter_ttl)
    local before = read_counter(counter)
    if type(before) == 'table' then return before end
    local number = math.max(before, tonumber(token))
    local time = redis.call('TIME')
    local ahead = number - time[1] * 1000000 - time[2]
    if ahead > 0 then counter_ttl = string.format('%.0f', counter_ttl + math.floor(ahead / 1000)) end
    return write_counter(call, counter, number, number > before, counter_ttl)
end
