-- Keeps others from a key whose long lease the server has lost, or ends such a block. While the key is
-- blocked, its value is a prefix and a hash of each owner that may still rely on it.

local lockKey = KEYS[1]
local tombstonesKey = KEYS[2] -- only for 'block'
local owner = ARGV[1]         -- as the lock's own scripts get it
local verb = ARGV[2]          -- 'block' or 'unblock'
local term = ARGV[3] + 0      -- for how many more milliseconds the owner may use the key

-- Returns  {1} done, {2} the key has another value, {3} there is nothing to do

local prefix, id = '\0lost\0', redis.sha1hex(owner)
local value, left = redis.call('GET', lockKey), redis.call('PTTL', lockKey)
local others = value and string.sub(value, 1, #prefix) == prefix and string.gsub(value, id, '')

if verb == 'unblock' then
  if not others then
    return {3}
  elseif others ~= prefix then
    redis.call('SET', lockKey, others, 'KEEPTTL')
  else
    redis.call('PEXPIRE', lockKey, math.min(term, left)) -- which deletes it if that is 0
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
if not value or others then
  redis.call('SET', lockKey, (others or prefix) .. id, 'PX', string.format('%.0f', math.max(term, left)))
  return {1}
end
if left + 100 < term then -- an older copy of the data has an earlier holder, whose term ends too soon
  redis.call('PEXPIRE', lockKey, ARGV[3])
end
return {2}
