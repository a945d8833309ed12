-- Releases a lease. It is appended to lib/holder.lua, lib/counter.lua and lib/tombstone.lua.
--
-- KEYS[1]  the lock
-- KEYS[2]  the tombstones
-- KEYS[3]  the token counter. While a slot moves these two are left out, and ARGV[2] and ARGV[4] are 0
-- ARGV[1]  the owner
-- ARGV[2]  how long a tombstone is kept, in milliseconds; 0: none is needed
-- ARGV[3]  the channel on which waiters listen
-- ARGV[4]  how long the counter is kept, as in lib/counter.lua
--
-- Returns  {1} released, {0} the lock is free, {-1} it is another's, {-3} readers hold it

local holder, awaited = whose()
local status = 0
if holder == ARGV[1] then
  redis.call('DEL', KEYS[1])
  shortenCounter(KEYS[3], ARGV[4])
  if awaited or ARGV[2] ~= '0' or not KEYS[2] then -- in the last two cases, a queue may be older than the mark
    redis.pcall('PUBLISH', ARGV[3], '') -- only a hint, which the user may not be allowed to send
  end
  status = 1
elseif holder and string.find(holder, '\0readers\0', 1, true) then
  status = -3
elseif holder then
  status = -1
end

addTombstone(KEYS[2], ARGV[1], ARGV[2])
return {status}
