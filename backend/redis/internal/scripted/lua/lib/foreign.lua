--#include lib/offset

-- isOurs returns whether the counter belongs to the lock with this value, which has left milliseconds
-- to go. Only our values begin with a NUL. For other values the counter's end decides, which other
-- libraries leave alone: it has the owner's offset, or follows the lock's end by exactly a day.
local function isOurs(value, left, counter)
  if string.byte(value) == 0 then
    return true
  end
  local tolerance = 5 -- time passes between the commands of a script before Redis 7.2
  local excess = redis.call('PTTL', counter) - left
  local hasOwnersOffset = excess > 30000 and (excess - offsetOf(value) + tolerance) % 30000 <= 2 * tolerance
  return hasOwnersOffset or math.abs(excess - 86400000) <= tolerance
end

-- refusal returns the status for a lock that another holds: 0, or -4 if the holder seems to use
-- another library, whose release notifies nobody. A wrong guess only changes how often the waiter polls.
local function refusal(holder, left, counter)
  return isOurs(holder, left, counter) and 0 or -4
end

