-- The end of release.lua: the key does not have this owner.
return check_owner(KEYS[1], ARGV[1])
