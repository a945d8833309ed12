-- Releases a lease, removes its owner from the ticket queue, and notifies the next waiter. It
-- is appended to lib/holder.lua, lib/counter.lua, lib/tombstone.lua and lib/turn.lua.
--
-- KEYS[1]  the lock
-- KEYS[2]  the tombstones
-- KEYS[3]  the queue
-- KEYS[4]  the turn: the ticket for which the lock is reserved
-- KEYS[5]  the token counter
-- ARGV[1]  the owner
-- ARGV[2]  how long a tombstone is kept, in milliseconds; 0: none is needed
-- ARGV[3]  the channel of the waiters that are not in the queue
-- ARGV[4]  the owner's entry in the queue; empty: it has not waited
-- ARGV[5]  how long a turn lasts, in milliseconds
-- ARGV[6]  how long the counter is kept, as in lib/counter.lua
-- ARGV[7]  a turn is announced on ARGV[3] if at most so many stay in the queue; -1: never
-- ARGV[8]  optional: 1 if this server has all subscribers of ARGV[3], so that they can be counted
--
-- Returns  {1} released, {0} the lock is free, {-1} it is another's, {-3} readers hold it

local led = false
if ARGV[4] ~= '' then
  led = redis.call('ZRANGE', KEYS[3], 0, 0)[1] == ARGV[4]
  redis.call('ZREM', KEYS[3], ARGV[4])
end
local holder, awaited = whose()
local free, status = false, 0
if holder == ARGV[1] then
  redis.call('DEL', KEYS[1])
  shortenCounter(KEYS[5], ARGV[6])
  free, status = true, 1
elseif holder and string.find(holder, '\0readers\0', 1, true) then
  status = -3
elseif holder then
  status = -1
end
if not holder and redis.call('GET', KEYS[4]) == ARGV[4] then
  redis.call('DEL', KEYS[4])
  free = true
end

if free then
  local turn, untold = offer(KEYS[3], KEYS[4], ARGV[5])
  local message -- for the lock's channel, on which the first in the queue listens too
  if untold or not turn and (awaited or ARGV[4] ~= '') then
    message = ''
  elseif turn and ARGV[7] ~= '-1' and not redis.pcall('ZRANGE', KEYS[3], ARGV[7], ARGV[7])[1] then
    message = 'reserved'
  end
  if message and ARGV[8] == '1' and not untold then
    --#include lib/listeners
    local queueIsServed = turn or redis.call('PTTL', KEYS[3]) == -2 -- a user may lack the right to give turns
    if queueIsServed and allListenersQueue(ARGV[3]) then
      message = nil
    end
  end
  if message then
    redis.pcall('PUBLISH', ARGV[3], message) -- only a hint, which the user may not be allowed to send
  end
elseif led then
  local first = redis.call('ZRANGE', KEYS[3], 0, 0)[1]
  if first then
    tell(first, '?')
  end
end

addTombstone(KEYS[2], ARGV[1], ARGV[2])
return {status}
