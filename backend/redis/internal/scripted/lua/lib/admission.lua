-- Shared by the scripts that decide who is next while readers take part. It names the keys and arguments
-- with which all of them begin.
--
-- Readers wait in the same queue as writers. In the hand-off queue, the owner in a reader's entry is
-- an invitation with its ID. A writer passes the lock to that owner as to any other,
-- and the next reader's script turns it into a group. In the ticket queue, the word "reader" follows
-- the ticket.

local lockKey = KEYS[1]
local counterKey = KEYS[2]
local tombstonesKey = KEYS[3]
local handoffKey = KEYS[4]   -- the hand-off queue
local readersKey = KEYS[5]   -- the set of the readers
local gapKey = KEYS[6]       -- while it has the value of the counter, readers leave a free lock to writers
local queueKey = KEYS[7]     -- the ticket queue
local turnKey = KEYS[8]      -- the ticket for which the lock is reserved
local owner = ARGV[1]        -- the reader's, without the mark
local handoffEntry = ARGV[2] -- the caller's entry in the hand-off queue; empty: none
local ticket = ARGV[3]       -- its entry in the ticket queue; empty: none
local outsiders = ARGV[4]    -- the channel of the writers that wait outside a queue, or one of the two modes below
local claimTerm = ARGV[5]    -- how long a waiter has to claim a lock that is passed on, in milliseconds
local turnLife = ARGV[6]     -- how long a turn lasts, in milliseconds
local queueLife = ARGV[7]    -- how long the queues outlive this call, in milliseconds
local counterLife = ARGV[8]  -- how long the counter outlives the lock, in milliseconds

local writersQueue = outsiders == ''     -- on one server, or on a quorum that keeps an order
local alwaysDrains = outsiders == 'gaps' -- Options.Gaps

--#include lib/holder
--#include lib/handoff
--#include lib/readers
--#include lib/turn

local invitation = '\0reader\0'

-- The milliseconds for which the last reader leaves the lock to a writer that waits without an entry.
local gap = 500

-- For a writer that can't remove the mark, a group admits nobody during the drain at the end of a period.
-- That goes by the server's clock, so the nodes of a quorum drain together. The group has to be open for
-- minOpen first, since readers that have waited stay subscribed for up to 6 s. Times are in milliseconds.
local period, drain, minOpen = 20000, 2000, 10000

-- invited returns the ID in an invitation, or nil for any other value.
local function invited(value)
  return value and string.sub(value, 1, #invitation) == invitation and string.sub(value, #invitation + 1) or nil
end

-- first returns the first entry of a queue, and when its waiter came.
local function first(waiters)
  local head = redis.call('ZRANGE', waiters, 0, 0, 'WITHSCORES')
  return head[1], tonumber(head[2] or 0)
end

-- readerIn returns nil for a writer's entry, and for a reader's entry in the hand-off queue its ID.
local function readerIn(waiters, entry)
  if waiters == handoffKey then
    return invited(string.match(entry, '^%d+ %S+ %d+ %d+ (.+)$'))
  end
  return string.match(entry, '^%S+ (reader) ')
end

-- precedesWriter returns whether a writer is the first in a queue, and began to wait after came.
local function precedesWriter(came)
  for _, waiters in ipairs({handoffKey, queueKey}) do
    local entry, writerCame = first(waiters)
    if entry then
      return came < writerCame and not readerIn(waiters, entry)
    end
  end
  return false
end

-- nudge makes a waiter ask again, and returns whether its queue counts it as alive, and whether that is
-- only presumed. The hand-off queue grants the lock, so it counts only a process that is known to be subscribed.
local function nudge(waiters, entry)
  if waiters == queueKey then
    local alive, heard = tell(entry, readerIn(queueKey, entry) and '' or '?')
    return alive, (heard or 0) == 0
  end
  local address, inbox = string.match(entry, '^(%d+) (%S+)')
  return address ~= nil and (notify(inbox, address) or 0) > 0
end

-- rollCall takes the writers out of the ticket queue that are not known to be subscribed. Those that are
-- alive get their old places with their next poll, so the dead don't cost a silence each.
local function rollCall()
  for _, entry in ipairs(redis.call('ZRANGE', queueKey, 0, 999)) do
    if not readerIn(queueKey, entry) then
      local _, heard = tell(entry, '?')
      if (heard or 0) == 0 then
        redis.call('ZREM', queueKey, entry)
      end
    end
  end
end

-- summon takes the readers that are ahead of the first writer out of both queues, and notifies them.
-- Readers from the hand-off queue get a short term, so the group lasts until they have asked. The ticket
-- queue grants nothing, so its readers get in by the group's cut. With silent, the first waiter has
-- not polled for too long and loses its entry. If it is alive, it gets its old place when it asks again.
-- If the next writer may be dead too, the group stays closed for one more silence, during a roll call.
local function summon(group, silent)
  for _, waiters in ipairs({handoffKey, queueKey}) do
    local entry, came = first(waiters)
    local overdue = silent and entry
    while entry do
      local reader, alive, presumed = readerIn(waiters, entry), nudge(waiters, entry)
      group.changed = true
      if alive and not reader and entry ~= overdue then
        group.cut, group.awaited = came - 1, ms() + silence
        if presumed and overdue and not readerIn(waiters, overdue) then
          rollCall()
        end
        break
      end
      redis.call('ZREM', waiters, entry)
      if reader then
        group.cut = math.max(group.cut, came)
      end
      if reader and alive and waiters == handoffKey then
        admit(group, reader, claimTerm)
      end
      entry, came = first(waiters)
    end
  end
end

-- writerMayListen notices a writer without scripts, which can't remove the mark, by its subscription.
-- PUBLISH counts subscribers too, for a user without the right to PUBSUB, but it wakes them.
local function writerMayListen()
  local counts = redis.pcall('PUBSUB', 'NUMSUB', outsiders)
  local listeners = type(counts) == 'table' and counts[2] or redis.pcall('PUBLISH', outsiders, '')
  return type(listeners) == 'number' and listeners > 0
end

-- closedFor returns for how many milliseconds a group admits no new reader, or nil if it is open.
local function closedFor(group)
  if group.awaited > ms() then
    return group.awaited - ms()
  end
  local rest = period - ms() % period
  local openFor = ms() - math.max(group.since, group.awaited)
  local due = not writersQueue and rest <= drain and openFor >= minOpen
  if due and alwaysDrains then
    return rest
  elseif due and writerMayListen() then
    group.awaited, group.changed = ms() + rest, true -- or the readers that wait would keep waking each other
    return rest
  end
end

-- withdraw removes the caller's entries.
local function withdraw()
  if handoffEntry ~= '' then
    redis.call('ZREM', handoffKey, handoffEntry)
  end
  if ticket ~= '' then
    redis.call('ZREM', queueKey, ticket)
  end
end

