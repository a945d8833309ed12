-- Releases a reader's lease, or ends its wait. The last reader hands the lock to whoever is next.

-- lib/admission.lua names the keys and the first eight arguments.
local wakeChannel = ARGV[9]    -- of the waiters that are in neither queue
local tombstoneLife = ARGV[10] -- how long a tombstone is kept, in milliseconds; 0: none is needed

-- Returns  {1} released, {0} the lock is free or other readers have it, {-1} it is a writer's

--#include lib/admission
--#include lib/tombstone

local id = redis.sha1hex(owner)
local value = redis.call('GET', lockKey)
local group = groupOf(value, readersKey)
local status, free = 0, false
withdraw()
if group then
  status = reads(group, id) and 1 or 0
  redis.call('ZREM', group.set, id)
  free = not store(group, counterLife, 0)
elseif invited(value) then
  free = invited(value) == id
elseif value then
  status = -1
elseif ticket ~= '' and redis.call('GET', turnKey) == ticket then
  redis.call('DEL', turnKey)
  free = true
end

if free then
  -- If the group was closed for a writer that has no entry, waiting readers must not be next.
  local closed = group and closedFor(group)
  local function isNext(waiters, entry)
    return entry and not (closed and readerIn(waiters, entry))
  end
  local head = first(handoffKey)
  if not (isNext(handoffKey, head) and pass(claimTerm + 0, counterLife, queueLife)) then
    redis.call('DEL', lockKey)
    if not (isNext(queueKey, (first(queueKey))) and offer(queueKey, turnKey, turnLife)) then
      if closed then
        redis.call('SET', gapKey, redis.call('GET', counterKey) or '0', 'PX', gap)
      end
      if head then
        nudge(handoffKey, head)
      end
      local somebodyHasWaited = not group or closed or group.awaited > 0 or ticket ~= ''
      if somebodyHasWaited then
        redis.pcall('PUBLISH', wakeChannel, '') -- only a hint, which the user may not be allowed to send
      end
    end
  end
end

addTombstone(tombstonesKey, id, tombstoneLife)
return {status}
