-- The beginning of the scripts that act only for a caller that reads. It defines the caller's id and group.
--
-- Expects lockKey, readersKey, owner and lib/readers.lua.
--
-- Returns  {0} the lock is gone, {-1} it is held without this reader; else the script goes on

local id = redis.sha1hex(owner)
local value = redis.call('GET', lockKey)
local group = groupOf(value, readersKey)
if not (group and reads(group, id)) then
  return {value and -1 or 0}
end

