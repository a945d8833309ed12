-- Notes who has a lock, if it is the caller's. It is appended to lib/holder.lua.
--
-- KEYS[1]  the lock
-- KEYS[2]  the holder's description: a hash of the owner, the token, and a text
-- ARGV[1]  the owner
-- ARGV[2]  the token
-- ARGV[3]  the text
-- ARGV[4]  how long the description is kept, in milliseconds
--
-- Returns  {1} done, {0} the lock is free, {-1} it is another's

local holder = whose()
if holder ~= ARGV[1] then
  return {holder and -1 or 0}
end
redis.call('SET', KEYS[2], redis.sha1hex(bare(holder)) .. ' ' .. ARGV[2] .. ' ' .. ARGV[3], 'PX', ARGV[4])
return {1}
