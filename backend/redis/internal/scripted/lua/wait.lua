-- Tells a waiter how long the holder's term lasts.

local lockKey = KEYS[1]
local counterKey = KEYS[2]
local owner = ARGV[1] -- of the waiter's attempt, with the mark of lib/holder.lua

-- Returns  {1}                the key is free, or this owner's already
--          {0, milliseconds}  another's: the rest of the term (-1: it never ends)
--          {-4, …}            the same, for a holder of another library

--#include lib/holder
--#include lib/foreign

local holder = whose(owner)
if not holder or holder == owner then
  return {1}
end
await(holder, 0)
local left = redis.call('PTTL', lockKey)
return {refusal(holder, left, counterKey), left}
