-- The part of renew.lua that asserts a token, while a cluster has a lock and its counter on two nodes.
-- The first argument is not used.

local counterKey = KEYS[1]
local token = ARGV[2]       -- 0: none
local counterTerm = ARGV[3] -- how long the counter outlives this call at least, in milliseconds

-- Returns  {1}

--#include lib/counter

local term, left = counterTerm, redis.call('PTTL', counterKey)
--#include lib/assert
if left > counterTerm + 0 then -- the lock may outlast this term
  redis.call('PEXPIRE', counterKey, string.format('%.0f', left))
end
return {1}
