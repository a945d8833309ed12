-- Makes another owner the holder of a lock.

local lockKey = KEYS[1]
local counterKey = KEYS[2]
local tombstonesKey = KEYS[3]
local descriptionKey = KEYS[4]
local parkKey = KEYS[5]       -- the record of a park
local owner = ARGV[1]         -- the new one, with the mark of lib/holder.lua
local oldOwner = ARGV[2]      -- with the mark too
local term = ARGV[3]          -- in milliseconds
local floor = ARGV[4]         -- the least token
local counterTerm = ARGV[5]   -- how long the counter outlives this call, in milliseconds
local tombstoneLife = ARGV[6] -- how long the old owner's tombstone is kept, in milliseconds

-- Returns  {1, token}  done, now or before
--          {0}         neither has the lock, or the new owner was released before
--
-- The old owner gets a tombstone in any case: a quorum may still be giving it this lock.

--#include lib/withdrawn
--#include lib/holder
--#include lib/tombstone
--#include lib/park
--#include lib/counter

local value = redis.call('GET', lockKey)
local text = redis.call('GET', counterKey) or ARGV.clockFloor or '0'
local last = string.find(text, '^%d+$') and tonumber(text)
if not last or last >= 2 ^ 53 then
  return redis.error_reply('ERR the token counter of this lock is not an integer below 2^53')
end
local reply = {0}
if whose(owner) == owner then
  counterTerm = counterTermOf(last, millis() * 1000, term, counterTerm)
  redis.call('PEXPIRE', counterKey, counterTerm)
  extend(parkKey, term, counterTerm)
  reply = {1, text}
elseif value and mark .. bare(value) == oldOwner and not redis.call('ZSCORE', tombstonesKey, owner) then
  local time = redis.call('TIME')
  text = string.format('%.0f', math.max(last + 1, time[1] * 1000000 + time[2], tonumber(floor)))
  redis.call('SET', counterKey, text, 'PX', counterTermOf(text, time[1] * 1e6, term, counterTerm))
  redis.call('SET', lockKey, value == oldOwner and owner or bare(owner), 'PX', term) -- others may wait
  redis.call('DEL', descriptionKey, parkKey) -- or they would stay for as long as a park was meant to
  reply = {1, text}
end
addTombstone(tombstonesKey, oldOwner, tombstoneLife)
return reply
