-- Tells a waiter how long the holder's term lasts. It is appended to lib/holder.lua and
-- lib/foreign.lua.
--
-- KEYS[1]  the lock
-- KEYS[2]  the token counter
-- ARGV[1]  the owner of the waiter's attempt
-- ARGV[2]  how long a counter outlives the term of its lock, in milliseconds
--
-- Returns  {1}                the key is free, or this owner's already
--          {0, milliseconds}  another's: the rest of the term (-1: it never ends)
--          {-4, …}            the same, for a holder of another library

local holder = whose()
if not holder or holder == ARGV[1] then
  return {1}
end
await(holder, 0)
local left = redis.call('PTTL', KEYS[1])
return {refusal(holder, left, KEYS[2], ARGV[2]), left}
