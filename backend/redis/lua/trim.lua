-- Shortens the life of the counter of a lock that was released long before its term's end. The first
-- argument is not used.

local lockKey = KEYS[1]
local counterKey = KEYS[2]
local token = ARGV[2]       -- of the hold that has ended
local counterLife = ARGV[3] -- how long the counter outlives the lock, in milliseconds

-- Returns  {1}

--#include lib/counter

local last = tonumber(redis.call('GET', counterKey) or '')
if last and last <= token + 0 and redis.call('PTTL', lockKey) == -2 then
  local life = counterTermOf(last, redis.call('TIME')[1] * 1e6, 0, counterLife)
  if life + 0 < redis.call('PTTL', counterKey) then
    redis.call('PEXPIRE', counterKey, life)
  end
end
return {1}
