-- The beginning of the scripts that act only for a caller that reads. It is appended to
-- lib/readers.lua.
--
-- KEYS[1]  the lock
-- KEYS[3]  the set of the readers
-- ARGV[1]  the reader's owner
--
-- Returns  {0} the lock is gone, {-1} it is held without this reader; else the script goes on

local id = redis.sha1hex(ARGV[1])
local value = redis.call('GET', KEYS[1])
local group = groupOf(value, KEYS[3])
if not (group and reads(group, id)) then
  return {value and -1 or 0}
end

