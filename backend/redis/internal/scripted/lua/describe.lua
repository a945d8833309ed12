-- Notes who has a lock, if it is the caller's. The description is the owner's SHA-1, the token, and a text.

local lockKey = KEYS[1]
local descriptionKey = KEYS[2]
local parkKey = KEYS[3]      -- the record of a park; left out while a cluster moves the slot
local owner = ARGV[1]        -- with the mark of lib/holder.lua
local token = ARGV[2]
local description = ARGV[3]  -- the text
local describedFor = ARGV[4] -- how long the description is kept, in milliseconds

-- Returns  {1} done, {0} the lock is free, {-1} it is another's

--#include lib/holder

local holder = whose(owner)
if holder ~= owner then
  return {holder and -1 or 0}
end
local hash = redis.sha1hex(bare(holder))
-- Without the record, only a description that lasts longer than describedFor shows a park.
local isParked = parkKey and string.sub(redis.call('GET', parkKey) or '', 1, #hash) == hash or not parkKey and redis.call('PTTL', descriptionKey) > tonumber(describedFor)
if not isParked or string.sub(redis.call('GET', descriptionKey) or '', 1, #hash) ~= hash then
  redis.call('SET', descriptionKey, hash .. ' ' .. token .. ' ' .. description, 'PX', describedFor)
elseif redis.call('PTTL', descriptionKey) < tonumber(describedFor) then
  redis.call('PEXPIRE', descriptionKey, describedFor) -- a late call must not replace the park's description
end
return {1}
