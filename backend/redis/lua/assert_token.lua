-- The part of renew.lua that asserts a token, while a cluster has a lock and its counter on two nodes.
--
-- KEYS[1]  the token counter
-- ARGV[1]  not used
-- ARGV[2]  the token, 0 for none
-- ARGV[3]  how long the counter outlives this call at least, in milliseconds
--
-- Returns  {1}

local text = redis.call('GET', KEYS[1]) or '0'
local last = string.find(text, '^%d+$') and tonumber(text)
if not last or last > 2 ^ 53 then
  return redis.error_reply('ERR the token counter of this lock is not an integer up to 2^53')
end
local life = string.format('%.0f', math.max(redis.call('PTTL', KEYS[1]), ARGV[3] + 0))
redis.call('PEXPIRE', KEYS[1], life) -- first, as in renew.lua
if last < tonumber(ARGV[2]) then
  redis.call('SET', KEYS[1], ARGV[2], 'PX', life)
end
return {1}
