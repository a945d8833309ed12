-- Releases a reader's lease, or ends its wait. The last reader hands the lock to whoever is next. It
-- is appended to lib/admission.lua, lib/counter.lua and lib/tombstone.lua.
--
-- KEYS      as in lib/admission.lua
-- ARGV      as in lib/admission.lua
-- ARGV[9]   the channel of the waiters that are in neither queue
-- ARGV[10]  how long a tombstone is kept, in milliseconds; 0: none is needed
-- ARGV[11]  how long the counter is kept if nobody gets the lock, as in lib/counter.lua
--
-- Returns  {1} released, {0} the lock is free or other readers have it, {-1} it is a writer's

local id = redis.sha1hex(ARGV[1])
local value = redis.call('GET', KEYS[1])
local group = groupOf(value, KEYS[5])
local status, free = 0, false
withdraw()
if group then
  status = reads(group, id) and 1 or 0
  redis.call('ZREM', group.set, id)
  free = not store(group, ARGV[8], 0)
elseif invited(value) then
  free = invited(value) == id
elseif value then
  status = -1
elseif ARGV[3] ~= '' and redis.call('GET', KEYS[8]) == ARGV[3] then
  redis.call('DEL', KEYS[8])
  free = true
end

if free then
  -- If the group was closed for a writer that has no entry, waiting readers must not be next.
  local closed = group and closedFor(group)
  local function isNext(waiters, entry)
    return entry and not (closed and readerIn(waiters, entry))
  end
  local head = first(handoff)
  if not (isNext(handoff, head) and passOn()) then
    redis.call('DEL', KEYS[1])
    if value then
      shortenCounter(KEYS[2], ARGV[11])
    end
    if not (isNext(tickets, (first(tickets))) and offer(tickets, KEYS[8], ARGV[6])) then
      if closed then
        redis.call('SET', KEYS[6], redis.call('GET', KEYS[2]) or '0', 'PX', gap)
      end
      if head then
        nudge(handoff, head)
      end
      if not group or closed or group.awaited > 0 or ARGV[3] ~= '' then -- somebody has waited
        redis.pcall('PUBLISH', ARGV[9], '') -- only a hint, which the user may not be allowed to send
      end
    end
  end
end

addTombstone(KEYS[3], id, ARGV[10])
return {status}
