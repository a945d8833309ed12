-- Releases a lease, and passes the lock to the first waiter of the hand-off queue. It is appended to
-- lib/free.lua, which has read the holder and perhaps the queue, lib/tombstone.lua and lib/handoff.lua.
--
-- KEYS     as in lib/handoff.lua
-- ARGV[1]  the owner
-- ARGV[2]  how long a tombstone is kept, in milliseconds; 0: none is needed
-- ARGV[3]  the channel of the waiters that are not in the queue
-- ARGV[4]  the owner's own entry in the queue; empty: none
-- ARGV[5]  the longest term of a lock that is passed on, in milliseconds
-- ARGV[6]  how long the counter outlives this call, in milliseconds
-- ARGV[7]  how long the queue does, if an entry is put back
-- ARGV[8]  how long the counter is kept if nobody gets the lock, as in lib/counter.lua
--
-- Returns  {1} released, {0} the lock is free, {-1} it is another's, {-3} readers hold it

if ARGV[4] ~= '' then
  redis.call('ZREM', KEYS[4], ARGV[4])
end
local status = 0
if holder == ARGV[1] then
  if not pass(tonumber(ARGV[5]), ARGV[6], ARGV[7], head) then
    redis.call('DEL', KEYS[1])
    shortenCounter(KEYS[2], ARGV[8])
    redis.pcall('PUBLISH', ARGV[3], '') -- only a hint, which the user may not be allowed to send
  end
  status = 1
elseif holder and string.find(holder, '\0readers\0', 1, true) then
  status = -3
elseif holder then
  status = -1
end

addTombstone(KEYS[3], ARGV[1], ARGV[2])
return {status}
