-- Shortens what is left of a lock that was released long before the end of its term or park. The first
-- argument is not used.

local lockKey = KEYS[1]
local counterKey = KEYS[2]
local descriptionKey = KEYS[3]
local parkKey = KEYS[4]     -- the record of a park
local term = ARGV[2]        -- of the released lease, in milliseconds
local counterLife = ARGV[3] -- how long the counter outlives the lock, in milliseconds

-- Returns  {1}

--#include lib/counter

if redis.call('PTTL', lockKey) ~= -2 then
  return {1}
end
local parkLeft, left = redis.call('PTTL', parkKey), redis.call('PTTL', counterKey)
if parkLeft > 0 then
  redis.call('DEL', parkKey, descriptionKey)
end
-- A counter with more left has got a longer life from a client that does not rely on the floor.
if left > 0 and left <= math.max(term + 0, parkLeft) + counterLife + 31000 then
  local life = counterTermOf(redis.call('GET', counterKey), redis.call('TIME')[1] * 1e6, 0, counterLife)
  redis.call('PEXPIRE', counterKey, string.format('%.0f', math.min(life + 0, left)))
end
return {1}
