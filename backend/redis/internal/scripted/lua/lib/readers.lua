-- Shared by the scripts that deal with readers.
--
-- The readers of a lock form a group: a sorted set of their IDs, which are the SHA-1 of their
-- owners, each with the end of its own term in milliseconds of this server's clock. The lock is a
-- placeholder that expires with the last of these terms, so all other scripts and clients see an
-- ordinary holder. Its value is
--
--   mark placeholder token since cut awaited
--
--   token    of the whole group
--   since    when the group began, in milliseconds
--   cut      readers that have waited since this time or longer pass a waiting writer, in microseconds
--   awaited  the time until which a writer counts as waiting, in milliseconds
--
-- Each poll of a writer that is next removes the mark, as from any lock, and the readers put it back.
-- So they notice the writers of every release, and also that one has stopped polling.
--
-- Expects lib/holder.lua. The function store also expects lockKey, counterKey and
-- lib/counter.lua.

local placeholder = '\0readers\0'
local silence = 4000 -- a writer that is next polls at least every two seconds

local function decimal(number)
  return string.format('%.0f', number)
end

local clock

-- micros returns this server's clock, which stands still for the rest of the script.
local function micros()
  if not clock then
    local time = redis.call('TIME')
    clock = time[1] * 1000000 + time[2]
  end
  return clock
end

local function ms()
  return math.floor(micros() / 1000)
end

-- groupOf returns the group that a lock with this value stands for, or nil. A set without a
-- placeholder means nothing, and the next group deletes it. A placeholder without a set is a lock
-- of unknown holders, which nobody may join or free.
local function groupOf(value, set)
  local text = bare(value or '')
  if string.sub(text, 1, #placeholder) ~= placeholder or redis.call('PTTL', set) == -2 then
    return nil
  end
  local token, since, cut, awaited = string.match(string.sub(text, #placeholder + 1), '^(%d+) (%d+) (%d+) (%d+)$')
  if not token then
    return nil
  end
  local group = {set = set, token = token, since = since + 0, cut = cut + 0, awaited = awaited + 0}
  local writerHasPolled, clockWasSetBack = text == value, group.awaited > ms() + silence
  if writerHasPolled or clockWasSetBack then
    group.awaited, group.changed = ms() + silence, true
  end
  return group
end

-- reads returns whether the term of a reader lasts.
local function reads(group, id)
  local ends = redis.call('ZSCORE', group.set, id)
  return ends and ends + 0 >= ms()
end

-- admit adds a reader or starts its term anew, and never shortens it.
local function admit(group, id, term)
  local ends = redis.call('ZSCORE', group.set, id) or 0
  redis.call('ZADD', group.set, decimal(math.max(ends + 0, ms() + term)), id)
end

-- prune forgets the readers whose terms are over. A server that is out of memory allows that, and
-- after it any other write of the script.
local function prune(group)
  redis.call('ZREMRANGEBYSCORE', group.set, '-inf', decimal(ms() - 1))
end

-- store writes the placeholder, and keeps the counter at the group's token and the floor or above,
-- for life milliseconds longer. It returns false if no reader is left; the lock is unchanged then.
local function store(group, life, floor)
  prune(group)
  local ends = redis.call('ZRANGE', group.set, -1, -1, 'WITHSCORES')[2]
  if not ends then
    return false
  end
  local left, least = ends - ms(), math.max(group.token + 0, floor + 0)
  local last = tonumber(redis.pcall('GET', counterKey) or 0)
  local counterTerm = counterTermOf(math.max(last or 0, least), micros(), left, decimal(left + life))
  if last and last < least then
    redis.call('SET', counterKey, decimal(least), 'PX', counterTerm)
  else
    redis.call('PEXPIRE', counterKey, counterTerm)
  end
  redis.call('PEXPIRE', group.set, decimal(left + 1000)) -- it must not end before the placeholder
  local state = string.format('%s %.0f %.0f %.0f', group.token, group.since, group.cut, group.awaited)
  redis.call('SET', lockKey, mark .. placeholder .. state, 'PXAT', decimal(ends + 0))
  return true
end

