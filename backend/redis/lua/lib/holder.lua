-- Shared by the scripts that read a lock. Its value is the owner, after a mark while the
-- lock has no waiters. So one native command can release a lock without waiters, and does
-- nothing to a lock with waiters.
--
-- ARGV[1] is always the mark and the caller's owner.
local mark = '\0unawaited\0'

-- whose returns the value of the lock: ARGV[1] if it is the caller's, marked or not. A second
-- result is true if the caller's lock has lost its mark.
local function whose()
  local value = redis.call('GET', KEYS[1])
  if value and mark .. value == ARGV[1] then
    return ARGV[1], true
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
  local owner = bare(value)
  if owner ~= value and not (ahead > 0 and string.find(owner, '\0readers\0', 1, true) == 1) then
    redis.pcall('SET', KEYS[1], owner, 'KEEPTTL')
  end
end

