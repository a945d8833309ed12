-- The part of renew.lua that asserts a token, while a cluster has a lock and its counter on two nodes.
-- The first argument is not used.

local counterKey = KEYS[1]
local token = ARGV[2]       -- 0: none
local counterTerm = ARGV[3] -- how long the counter outlives this call at least, in milliseconds

-- Returns  {1}

local text = redis.call('GET', counterKey) or '0'
local last = string.find(text, '^%d+$') and tonumber(text)
if not last or last > 2 ^ 53 then
  return redis.error_reply('ERR the token counter of this lock is not an integer up to 2^53')
end
--#include lib/counter
counterTerm = counterTermOf(math.max(last, token + 0), redis.call('TIME')[1] * 1e6, counterTerm, counterTerm)
local life = string.format('%.0f', math.max(redis.call('PTTL', counterKey), counterTerm + 0))
redis.call('PEXPIRE', counterKey, life) -- first, as in renew.lua
if last < tonumber(token) then
  redis.call('SET', counterKey, token, 'PX', life)
end
return {1}
