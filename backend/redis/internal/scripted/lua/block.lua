-- Keeps others from a key whose long lease the server has lost, or ends such a block. While the key is
-- blocked, its value is a prefix and a hash of each owner that may still rely on it.

local lockKey = KEYS[1]
local tombstonesKey = KEYS[2]
local owner = ARGV[1]    -- as the lock's own scripts get it
local term = ARGV[2] + 0 -- what is left of the lease, in milliseconds; 0: the lease has been released

local unblocks = term == 0

-- Returns  {1} the key's block has changed, {2} it has not

local prefix, id = '\0lost\0', redis.sha1hex(owner)
local value, left = redis.call('GET', lockKey), redis.call('PTTL', lockKey)
local others = value and string.sub(value, 1, #prefix) == prefix and string.gsub(value, id, '')

if unblocks then
  if not others then
    return {2}
  elseif others == prefix then
    redis.call('DEL', lockKey)
  else
    redis.call('SET', lockKey, others, 'KEEPTTL')
  end
  return {1}
end

local isReleased = redis.call('ZSCORE', tombstonesKey, owner) or redis.call('ZSCORE', tombstonesKey, id)
local neverExpires = left == -1
if isReleased or neverExpires then
  return {2}
end
-- Readers that know nothing of this lease would admit more readers, and free the key when they leave.
local isOfReaders = value and string.find(value, '\0reader', 1, true)
if not value or others or isOfReaders then
  redis.call('SET', lockKey, (others or prefix) .. id, 'PX', string.format('%.0f', math.max(term, left)))
  return {1}
end
if left + 100 < term then -- an older copy of the data has an earlier holder, whose term ends too soon
  redis.call('PEXPIRE', lockKey, ARGV[2])
end
return {2}
