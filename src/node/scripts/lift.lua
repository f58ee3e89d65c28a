-- A part of extend.lua and raise.lua, before each of them.
-- Raise a fencing counter to at least a token, and keep it for at least `life` ms after this node's time and after its own
-- time. `call` is redis.call if a failed write ends the script, or redis.pcall if it is returned.
-- Returns a table with `err` if the data is not a counter, or could not be raised.
local function lift(call, counter, token, life)
    local before = read_counter(counter)
    if type(before) == 'table' then return before end
    local number = math.max(before, tonumber(token))
    local time = redis.call('TIME')
    local ahead = number - time[1] * 1000000 - time[2]
    if ahead > 0 then life = string.format('%.0f', life + math.floor(ahead / 1000)) end
    return keep(call, counter, number, number > before, life)
end
