-- Shared by the scripts that read a lock. Its value is the owner, after a mark while the
-- lock has no waiters. So one native command can release a lock without waiters, and does
-- nothing to a lock with waiters.
--
-- The functions whose and await expect lockKey.

local mark = '\0unawaited\0'

-- whose returns the value of the lock: owner if it is the caller's, marked or not. owner begins with
-- the mark. A second result is true if the caller's lock has lost its mark.
local function whose(owner)
  local value = redis.call('GET', lockKey)
  if value and mark .. value == owner then
    return owner, true
  end
  return value
end

-- bare returns a value without the mark.
local function bare(value)
  if string.sub(value, 1, #mark) == mark then
    return string.sub(value, #mark + 1)
  end
  return value
end

-- await removes the mark, since there is a waiter now. Without memory for that, the waiter
-- is not notified, and polls. Readers take each removal for a sign that the first waiter is
-- alive, so a waiter with others ahead of it leaves their mark.
local function await(value, ahead)
  local unmarked = bare(value)
  if unmarked ~= value and not (ahead > 0 and string.find(unmarked, '\0readers\0', 1, true) == 1) then
    redis.pcall('SET', lockKey, unmarked, 'KEEPTTL')
  end
end

