-- Returns nil if the key has this owner. Otherwise returns the script's reply: 0 if the key is
-- absent, { holder, -1 }, or an error.
local function check_owner(key, owner)
    local held, failed = read_holder(key)
    if failed then return failed end
    if held == false then return 0 end
    if held ~= owner then return { held, -1 } end
end
