-- Starts the term of a held lease anew and asserts its token. It is appended to lib/holder.lua
-- and lib/park.lua.
--
-- KEYS[1]  the lock
-- KEYS[2]  the token counter; left out while a cluster has it on another node
-- KEYS[3]  optional: the record of a park
-- ARGV[1]  the owner
-- ARGV[2]  the term in milliseconds
-- ARGV[3]  the token, 0 for none
-- ARGV[4]  how long the counter outlives this call, in milliseconds
--
-- Returns  {1} renewed, {0} the lock is gone, {-1} it is another's,
--          {2} it may be parked, and nothing has changed: send KEYS[3] too
--
-- A lock that is gone is never created again: another owner may have held it meanwhile.
-- The counter may be gone too (evicted, deleted), and later grants still have to be above
-- this token.

local holder = whose()
if not holder then
  return {0}
end
if holder ~= ARGV[1] then
  return {-1}
end
if not KEYS[3] and redis.call('PTTL', KEYS[1]) >= tonumber(ARGV[2]) and redis.call('GET', KEYS[1]) ~= holder then
  return {2}
end
if not KEYS[2] then
  extend(nil, ARGV[2])
  return {1}
end
local text = redis.call('GET', KEYS[2]) or '0'
local last = string.find(text, '^%d+$') and tonumber(text)
if not last or last > 2 ^ 53 then
  return redis.error_reply('ERR the token counter of this lock is not an integer up to 2^53')
end

-- A server that is out of memory allows PEXPIRE, and after it any other write of this script.
redis.call('PEXPIRE', KEYS[2], ARGV[4])
if last < tonumber(ARGV[3]) then
  redis.call('SET', KEYS[2], ARGV[3], 'PX', ARGV[4])
end
extend(KEYS[3], ARGV[2], ARGV[4])
return {1}
