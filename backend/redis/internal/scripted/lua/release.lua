-- Releases a lease.

local lockKey = KEYS[1]
local tombstonesKey = KEYS[2]
local owner = ARGV[1]         -- with the mark of lib/holder.lua
local tombstoneLife = ARGV[2] -- how long a tombstone is kept, in milliseconds; 0: none is needed
local wakeChannel = ARGV[3]   -- on which the waiters listen

local slotMoves = tombstonesKey == nil -- the lock is the only key, and tombstoneLife is 0

-- Returns  {1} released, {0} the lock is free, {-1} it is another's, {-3} readers hold it

--#include lib/holder

local holder, awaited = whose(owner)
if holder == owner then
  redis.call('DEL', lockKey)
  local queueMayPrecedeMark = tombstoneLife ~= '0' or slotMoves
  if awaited or queueMayPrecedeMark then
    redis.pcall('PUBLISH', wakeChannel, '') -- only a hint, which the user may not be allowed to send
  end
end
--#include lib/released
