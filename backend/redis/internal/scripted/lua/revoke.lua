-- Takes a lock from its holder: it is nobody's for the rest of its term. The first argument is not used.

local lockKey = KEYS[1]
local counterKey = KEYS[2]
local descriptionKey = KEYS[3]
local tombstonesKey = KEYS[4]
local parkKey = KEYS[5]       -- the record of a park
local readersKey = KEYS[6]    -- the set of the readers
local token = ARGV[2]         -- of the hold
local tombstoneLife = ARGV[3] -- how long the tombstone is kept, in milliseconds

-- Returns  {-1, milliseconds}  done, now or before: the rest of the term; -1: the lock has
--                              no expiry, and is left as it is
--          {0}                 that hold does not have the lock
--
-- The value is replaced and not deleted, so nobody else gets the lock while its holder
-- relies on it. Any renewal finds another owner. The tombstone refuses an acquire of the old
-- owner, by which a quorum gives the lock back to a node that has lost it. A park ends, and only
-- the holder's own term remains.

--#include lib/holder
--#include lib/tombstone
--#include lib/readers
--#include lib/description
--#include lib/park

local value = redis.call('GET', lockKey)
if not value then
  return {0}
end
local left = redis.call('PTTL', lockKey)
if left < 0 then
  return {-1, left}
end
local group = groupOf(value, readersKey)
if group then
  if group.token ~= token then
    return {0}
  end
  redis.call('SET', lockKey, nobody .. token, 'KEEPTTL')
  for _, id in ipairs(redis.call('ZRANGE', group.set, 0, -1)) do -- the set stays, for inspect.lua
    addTombstone(tombstonesKey, id, tombstoneLife)
  end
  return {-1, left}
end
if value == nobody .. token then
  return {-1, left}
elseif known(value, counterKey, descriptionKey) ~= token then
  return {0}
end
local hash, _, ends = readPark(parkKey)
redis.call('SET', lockKey, nobody .. token, 'KEEPTTL')
addTombstone(tombstonesKey, mark .. bare(value), tombstoneLife)
if hash == redis.sha1hex(value) then
  local counterLife = math.max(redis.call('PTTL', counterKey) - left, 60000) -- as the holder has chosen it
  left = math.max(math.min(left, ends - millis()), 0)
  redis.call('PEXPIRE', lockKey, decimal(left)) -- which deletes it if nothing is left
  redis.call('PEXPIRE', descriptionKey, decimal(left))
  redis.call('PEXPIRE', counterKey, decimal(left + counterLife))
  redis.call('DEL', parkKey)
end
return {-1, left}
