-- One attempt of a reader, or one poll while it waits.
--
-- The verb is one of these:
--
--   acquire  one attempt; with an entry for the hand-off queue, it joins if that is refused
--   repair   an attempt that waiters do not stop, for a reader that holds a quorum's majority
--   wait     it grants nothing; with an entry for the ticket queue, it joins if it would be refused

-- lib/admission.lua names the first eight keys and arguments.
local verb = ARGV[9]
local term = ARGV[10]         -- in milliseconds
local proposal = ARGV[11]     -- the client's clock at the start of the attempt, in microseconds
local clockReach = ARGV[12]   -- how far from this server's clock that may lie, in microseconds
local floor = ARGV[13]        -- the least token of a new group; 0: none
local waitingSince = ARGV[14] -- in microseconds of this server's clock; 0: the caller has not waited
local twins = ARGV[15]        -- the IDs of the same reader on the other nodes of its quorum, separated by spaces

-- Returns  {1, token, time}                               granted, or a reader already
--          {2}                                            to 'wait': an attempt has a chance
--          {0, last, milliseconds, position, came, time}  refused: the last token of the key, when to ask
--                                                         again (-1: the lock never ends), how many waiters
--                                                         are before the caller, and when it began to wait
--          {-3, last, milliseconds, position, came, time} the same, while readers hold the lock
--          {-1, last, time}                               this reader was released before

--#include lib/admission
--#include lib/withdrawn

local id, came = redis.sha1hex(owner), waitingSince + 0

local text = redis.call('GET', counterKey) or ARGV.clockFloor or '0'
--#include lib/last
if redis.call('ZSCORE', tombstonesKey, id) then
  return {-1, text, micros()}
end

local head = first(handoffKey) -- before any write, so that a user without the right changes nothing
local value = redis.call('GET', lockKey)
if not value and head and not readerIn(handoffKey, head) and verb ~= 'repair' then
  -- No release passed it on: a term ended, or the lock was deleted by hand.
  if pass(claimTerm + 0, counterLife, queueLife) then
    value = redis.call('GET', lockKey)
  else
    redis.call('DEL', lockKey)
  end
  text = redis.call('GET', counterKey) or ARGV.clockFloor or '0'
end
local group = groupOf(value, readersKey)

-- refuse joins a queue, if the caller waits there.
local function refuse(left)
  if group and group.changed then
    store(group, counterLife, 0)
  elseif not group and value and (verb == 'wait' or handoffEntry ~= '') then
    await(value, 0) -- never for a group, which would take the caller for a writer
  end
  local clockWasSetBack = came > micros() and ticket == '' -- a ticket's time may be from another clock
  if came == 0 or clockWasSetBack then
    came = micros()
  end
  local waiters, entry, position = handoffKey, handoffEntry, 0
  if verb == 'wait' then
    waiters, entry = queueKey, ticket
  end
  if entry ~= '' then
    redis.call('ZADD', waiters, decimal(came), entry)
    redis.call('PEXPIRE', waiters, queueLife)
    position = redis.call('ZRANK', waiters, entry)
  end
  return {group and -3 or 0, text, left, position, decimal(came), micros()}
end

-- reservedFor returns for how many milliseconds a free lock is kept for others, or nil.
local function reservedFor()
  local isLeftToWriters = redis.call('GET', gapKey) == text
  if isLeftToWriters then
    return math.min(redis.call('PTTL', gapKey), gap / 5) -- the writer may be gone before the gap is
  end
  local turn, next = redis.call('GET', turnKey), first(queueKey)
  if not turn and next and before(next, ticket) then
    turn, next = offer(queueKey, turnKey, turnLife), first(queueKey)
  end
  local othersAreAhead = next and before(next, ticket)
  if turn and before(turn, ticket) and (not readerIn(queueKey, turn) or othersAreAhead) then
    return math.max(redis.call('PTTL', turnKey), 0)
  end
end

if value and not group and not invited(value) then
  return refuse(redis.call('PTTL', lockKey))
end
local reserved = not value and verb ~= 'repair' and reservedFor()
if reserved then
  return refuse(reserved)
end

local alone = false -- the group is new, and has nobody but the caller
if not group and verb == 'wait' then
  local turn = ticket ~= '' and (redis.call('GET', turnKey) or '')
  if turn and before(ticket, turn) then
    redis.pcall('SET', turnKey, ticket, 'PX', turnLife)
  end
  withdraw()
  return {2}
elseif not group then
  if text + 0 == 2 ^ 53 then
    return redis.error_reply('ERR the token counter of this lock has reached 2^53')
  end
  local hint = math.min(math.max(proposal + 0, micros() - clockReach), micros() + clockReach) -- as in acquire.lua
  text = decimal(math.max(text + 1, hint, floor + 0))
  redis.call('SET', counterKey, text, 'PX', decimal(term + counterLife)) -- first: a full server refuses it
  redis.call('DEL', readersKey, turnKey)
  group = {set = readersKey, token = text, since = ms(), cut = micros(), awaited = 0, changed = true}
  if value then
    admit(group, invited(value), claimTerm)
  end
  summon(group)
  alone = redis.call('PTTL', readersKey) == -2
elseif group.awaited <= ms() then
  summon(group, true)
end

for twin in string.gmatch(twins, '%S+') do -- one server must not give a reader two votes
  if reads(group, twin) then
    return refuse(math.max(redis.call('PTTL', lockKey), 0))
  end
end
-- A reader must not queue ahead of the writer for which the group is closed. The last reader would find
-- it there, and conclude that a writer waits without an entry.
local cameInTime = came > 0 and (came <= group.cut or precedesWriter(came))
local passes = alone or verb == 'repair' or cameInTime or reads(group, id)
local closed = not passes and closedFor(group)
if closed then
  return refuse(math.min(closed, math.max(redis.call('PTTL', lockKey), 0)))
end
if verb ~= 'wait' then
  admit(group, id, term)
end
withdraw()
if verb ~= 'wait' or group.changed then
  store(group, counterLife, verb == 'wait' and 0 or floor)
end
return verb == 'wait' and {2} or {1, group.token, micros()}
