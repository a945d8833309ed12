-- Admits readers again after a writer has stopped waiting for them, up to the next writer. The writer
-- has given up, or has had the lock from the other nodes of its quorum. It is appended to lib/admission.lua.
--
-- KEYS     as in lib/admission.lua
-- ARGV     as in lib/admission.lua, without an owner or entries
-- ARGV[9]  the channel of the waiters that are in neither queue
--
-- Returns  {1}

local group = groupOf(redis.call('GET', KEYS[1]), KEYS[5])
if group then
  local cut, awaited = group.cut, group.awaited
  -- Without an order, other writers show only by their next poll, which the message brings about.
  group.awaited = ARGV[4] ~= '' and math.min(group.awaited, ms() + gap / 2) or 0
  summon(group)
  if group.cut == cut then -- the same writer is first, and only its own polls give it more time
    group.awaited = math.min(group.awaited, awaited)
  end
  store(group, ARGV[8], 0)
  redis.pcall('PUBLISH', ARGV[9], '')
elseif redis.call('DEL', KEYS[6]) == 1 then -- the last reader has just left a gap for this writer
  redis.pcall('PUBLISH', ARGV[9], '')
end
return {1}
