-- Shared by the scripts of the hand-off queue: a sorted set of the waiters of a lock, by the
-- time of the server's clock at which they joined. Each entry is
--
--   id inbox term floor owner
--
-- the waiter's address at the inbox, the channel on which its process gets grants, the
-- term wanted in milliseconds, the least token, and the owner, which may have spaces.
--
-- Expects lockKey, counterKey and handoffKey.

--#include lib/notify
--#include lib/counter
--#include lib/offset

-- A waiter that has only just joined is unlikely to have fallen silent. So it is passed its whole term,
-- unless it can't be told, or the others would have to wait too long for that term to end.
local recentJoin = 2000000     -- in microseconds
local longestWholeTerm = 10000 -- in milliseconds

local now, stamp -- the server's clock in microseconds, after readClock()

local function readClock()
  if now then
    return
  end
  local time = redis.call('TIME')
  now = time[1] * 1000000 + time[2]
  stamp = time[1] .. string.sub('00000' .. time[2], -6) -- much cheaper than formatting now
end

-- grant makes owner the holder, in place of the one before, and returns its token. If
-- that fails, it returns false and an error reply, and has changed nothing but the counter.
local function grant(owner, term, floor, life)
  local text = redis.call('GET', counterKey) or ARGV.clockFloor or '0'
  local last = string.find(text, '^%d+$') and tonumber(text)
  if not last or last >= 2 ^ 53 then
    return false, redis.error_reply('ERR the token counter of this lock is not an integer below 2^53')
  end
  local token = math.max(last + 1, now, floor)
  token = token == now and stamp or string.format('%.0f', token)
  local set = redis.pcall('SET', counterKey, token, 'PX', counterTermOf(token, now, term, life))
  if not set.err then
    set = redis.pcall('SET', lockKey, owner, 'PX', term)
  end
  return not set.err and token, set
end

-- pass grants the lock to the first waiter whose process is subscribed, and returns whether there
-- was one. If not, the caller deletes the lock. head is the first entry, if the caller has removed
-- it from the queue already.
--
-- A waiter that is not passed its whole term has claimTerm milliseconds to ask for the rest.
--
-- PUBLISH also reaches subscribers that it does not count, at a replica or another node of a
-- cluster. So an empty message does the counting, and a grant that was sent is never taken back.
-- If the server refuses PUBLISH, a subscribed waiter finds the grant by its next poll. A waiter that
-- can't be counted gets no grant, since each dead one would keep the lock for a term.
local function pass(claimTerm, counterLife, queueLife, head)
  for _ = 1, 1000 do
    head = head or redis.call('ZPOPMIN', handoffKey)
    local id, inbox, term, floor, owner = string.match(head[1] or '', '^(%d+) (%S+) (%d+) (%d+) (.+)$')
    if not id then
      return false
    end
    local heard, refused = notify(inbox, '')
    if heard ~= 0 then
      readClock()
      term = tonumber(term)
      local waited = now - head[2] -- negative if this server's clock was set back
      local justJoined = waited >= 0 and waited < recentJoin
      if refused or not justJoined or term > longestWholeTerm then
        term = math.min(term, claimTerm)
      end
      local doubted = ARGV.refusal and ARGV.refusal() -- the guard does not vouch for this server
      local token = heard and grant(owner, term, tonumber(floor), string.format('%.0f', term + counterLife + offsetOf(owner)))
      if not token then -- waiters can't be counted, or the grant failed: let them poll
        redis.call('ZADD', handoffKey, head[2], head[1])
        redis.call('PEXPIRE', handoffKey, queueLife) -- it may have been empty, and is a new key then
        return false
      end
      ARGV.passedToUnguarded = string.sub(id, 1, 1) ~= '0' -- such a waiter keeps no ledger
      -- A term of zero makes the waiter ask again.
      redis.pcall('PUBLISH', inbox, table.concat({id, token, doubted and 0 or term, stamp}, ' '))
      return true
    end
    head = nil
  end
  return false
end

