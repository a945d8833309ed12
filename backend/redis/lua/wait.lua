-- Tells a waiter how long the holder's term lasts. It is appended to lib/holder.lua.
--
-- KEYS[1]  the lock
-- ARGV[1]  the owner of the waiter's attempt
--
-- Returns  {1}                the key is free, or this owner's already
--          {0, milliseconds}  another's: the rest of the term (-1: it never ends)

local holder = whose()
if not holder or holder == ARGV[1] then
  return {1}
end
await(holder, 0)
return {0, redis.call('PTTL', KEYS[1])}
