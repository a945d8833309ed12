-- The fast path of pass.lua, before the functions that it needs: a lock without waiters
-- is deleted. KEYS and ARGV are as there.

local holder, awaited = whose()
local head -- the first entry, removed from the queue; empty if nobody is queued
if holder == ARGV[1] and ARGV[4] == '' then
  head = redis.call('ZPOPMIN', KEYS[4])
  if not head[1] and ARGV[2] == '0' then
    redis.call('DEL', KEYS[1])
    shortenCounter(KEYS[2], ARGV[8])
    if awaited then
      redis.pcall('PUBLISH', ARGV[3], '') -- only a hint, which the user may not be allowed to send
    end
    return {1}
  end
end

