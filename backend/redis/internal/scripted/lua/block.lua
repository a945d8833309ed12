-- Keeps others from a key whose long lease the server has lost, or ends such a block. While the key is
-- blocked, its value is a prefix and a hash of each owner that may still rely on it.

local lockKey = KEYS[1]
local tombstonesKey = KEYS[2] -- only for 'block'
local counterKey = KEYS[3]    -- only for 'block'
local owner = ARGV[1]         -- as the lock's own scripts get it
local verb = ARGV[2]          -- 'block' or 'unblock'
local term = ARGV[3] + 0      -- for how many more milliseconds the owner may use the key
local token = ARGV[4]         -- only for 'block'

-- Returns  {1} done, {2} the key has another value, {3} there is nothing to do

--#include lib/foreign

local prefix, id = '\0lost\0', redis.sha1hex(owner)
local value, left = redis.call('GET', lockKey), redis.call('PTTL', lockKey)
local others = value and string.sub(value, 1, #prefix) == prefix and string.gsub(value, id, '')

if verb == 'unblock' then
  if not others then
    return {3}
  end
  -- An owner that leaves before the others notes its time to stop, which the last one allows for.
  local timeToStop = math.max(term, tonumber(string.match(others, '<(%d+)>')) or 0)
  others = string.gsub(others, '<%d+>', '')
  if others ~= prefix then
    redis.call('SET', lockKey, others .. '<' .. timeToStop .. '>', 'KEEPTTL')
  else
    redis.call('PEXPIRE', lockKey, math.min(timeToStop, left)) -- which deletes it if that is 0
  end
  return {1}
end

local isReleased = redis.call('ZSCORE', tombstonesKey, owner) or redis.call('ZSCORE', tombstonesKey, id)
local neverExpires = left == -1
if isReleased or neverExpires then
  return {3}
end
-- Readers that know nothing of this lease would admit more readers, and free the key when they leave. Some
-- may still rely on the key, so no owner ends their part of the block.
if value and string.find(value, '\0reader', 1, true) then
  others = prefix .. 'readers'
end
-- An older copy of the data may have an earlier holder, whose repeated release would pass the key on.
-- The counter says nothing about the holder of another library.
local lastToken = tonumber(redis.call('GET', counterKey))
local holderIsEarlier = value and lastToken and lastToken <= token + 0 and isOurs(value, left, counterKey)
if not value or others or holderIsEarlier then
  redis.call('SET', lockKey, (others or prefix) .. id, 'PX', string.format('%.0f', math.max(term, left)))
  return {1}
end
if left + 100 < term then -- the holder has no token to tell whether it is earlier, and its term ends too soon
  redis.call('PEXPIRE', lockKey, ARGV[3])
end
return {2}
