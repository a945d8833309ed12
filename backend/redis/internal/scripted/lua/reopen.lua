-- Admits readers again after a writer has stopped waiting for them, up to the next writer. The writer
-- has given up, or has had the lock from the other nodes of its quorum.

-- lib/admission.lua names the keys and the first eight arguments. The owner and the entries are empty.
local wakeChannel = ARGV[9] -- of the waiters that are in neither queue

-- Returns  {1}

--#include lib/admission

local group = groupOf(redis.call('GET', lockKey), readersKey)
if group then
  local cut, awaited = group.cut, group.awaited
  -- Without an order, other writers show only by their next poll, which the message brings about.
  group.awaited = not writersQueue and math.min(group.awaited, ms() + gap / 2) or 0
  summon(group)
  if group.cut == cut then -- the same writer is first, and only its own polls give it more time
    group.awaited = math.min(group.awaited, awaited)
  end
  store(group, counterLife, 0)
  redis.pcall('PUBLISH', wakeChannel, '')
elseif redis.call('DEL', gapKey) == 1 then -- the last reader has just left a gap for this writer
  redis.pcall('PUBLISH', wakeChannel, '')
end
return {1}
