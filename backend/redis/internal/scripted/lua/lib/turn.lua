-- Shared by the scripts of the ticket queue. A primary, or each node of a quorum, keeps the
-- waiters in a sorted set of tickets, each with the channel on which its process is notified.
-- A ticket begins with the time at which its waiter came, in microseconds, and is unique, so all
-- nodes agree on the order. The queue grants nothing: the first waiter is notified, and the lock
-- is reserved for it.

--#include lib/notify

-- before returns whether ticket a is ahead of b, which may be empty.
local function before(a, b)
  local x, y = tonumber(string.match(a, '^%d*')), tonumber(string.match(b, '^%d*'))
  if not y then
    return true
  end
  return x ~= nil and (x < y or x == y and a < b)
end

-- tell sends a ticket to its process, and returns whether that may be alive, followed by the results of
-- notify. A process is dead only if it is known to have no subscription, and could have one: where the
-- channel itself is forbidden, a quorum's waiters are alive without a subscription.
local function tell(ticket, sign)
  local heard, refused = notify(string.match(ticket, '%S+$'), sign .. ticket)
  local channelIsForbidden = refused and string.find(refused, 'channel', 1, true) ~= nil
  return heard ~= 0 or channelIsForbidden, heard, refused
end

-- offer removes tickets from the queue up to the first whose process is subscribed. Those
-- before it have died, or join again with their next poll. The lock is reserved for that
-- ticket, which is returned, for so many milliseconds; if no process is subscribed, for
-- the first of all. Without tickets it returns nil.
--
-- If the server refuses the message, the second result is its error. A subscribed waiter's turn then
-- lasts twice as long, so that its next poll falls within it. If nothing tells the living from the dead,
-- the first ticket gets an ordinary turn, and the others keep their places.
local function offer(queue, turn, ms)
  local kept, untold
  for _ = 1, 1000 do
    local first = redis.pcall('ZPOPMIN', queue)[1] -- the user may lack the right
    if not first then
      break
    end
    kept = kept or first
    local alive, heard, refused = tell(first, '')
    if alive then
      kept, untold = first, refused
      if refused and heard and heard > 0 then
        ms = 2 * ms
      end
      break
    end
  end
  if kept then
    redis.pcall('SET', turn, kept, 'PX', ms) -- without memory for it, the fastest gets the lock
  end
  return kept, untold
end
