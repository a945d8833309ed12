-- One attempt of a reader, or one poll while it waits. It is appended to lib/admission.lua, and on a
-- guarded node to lib/guard.lua.
--
-- KEYS      as in lib/admission.lua
-- KEYS[9]   guarded: the marker
-- ARGV      as in lib/admission.lua
-- ARGV[9]   'acquire': one attempt, and with an entry for the hand-off queue it joins if that is refused;
--           'repair': an attempt that waiters do not stop, for a reader that holds a quorum's majority;
--           'wait': it grants nothing, and with an entry for the ticket queue it joins if it would be refused
-- ARGV[10]  the term in milliseconds
-- ARGV[11]  the client's clock at the start of the attempt, in microseconds
-- ARGV[12]  how far from this server's clock that may lie, in microseconds
-- ARGV[13]  the floor: a token, 0 for none. Only the token of a new group reaches it
-- ARGV[14]  when the caller began to wait, in microseconds of this server's clock; 0: it has not
-- ARGV[15]  the IDs that the same reader has on the other nodes of its quorum, separated by spaces
-- ARGV[16]  guarded: what the marker was when the client last looked
-- ARGV[17]  guarded: 1 to compare it only and grant nothing
--
-- Returns  {1, token, time}                               granted, or a reader already
--          {2}                                            to 'wait': an attempt has a chance
--          {0, last, milliseconds, position, came, time}  refused: the last token of the key, when to ask
--                                                         again (-1: the lock never ends), how many waiters
--                                                         are before the caller, and when it began to wait
--          {-3, last, milliseconds, position, came, time} the same, while readers hold the lock
--          {-1, last, time}                               this reader was released before; or only compared
--          {-2}                                           the marker is another, or the replication ID

local id, verb, came = redis.sha1hex(ARGV[1]), ARGV[9], ARGV[14] + 0

if KEYS[9] and changed(KEYS[9], ARGV[16]) then
  return {-2}
end
if KEYS[9] and ARGV[17] == '1' then
  return {-1, '0', micros()}
end
local text = redis.call('GET', KEYS[2]) or '0'
if not string.find(text, '^%d+$') or text + 0 > 2 ^ 53 then
  return redis.error_reply('ERR the token counter of this lock is not an integer up to 2^53')
end
if redis.call('ZSCORE', KEYS[3], id) then
  return {-1, text, micros()}
end

local head = first(handoff) -- before any write, so that a user without the right changes nothing
local value = redis.call('GET', KEYS[1])
if not value and head and not readerIn(handoff, head) and verb ~= 'repair' then
  -- No release passed it on: a term ended, or the lock was deleted by hand.
  if passOn() then
    value = redis.call('GET', KEYS[1])
  else
    redis.call('DEL', KEYS[1])
  end
  text = redis.call('GET', KEYS[2]) or '0'
end
local group = groupOf(value, KEYS[5])

-- refuse joins a queue, if the caller waits there.
local function refuse(left)
  if group and group.changed then
    store(group, ARGV[8], 0)
  elseif not group and value and (verb == 'wait' or ARGV[2] ~= '') then
    await(value, 0) -- never for a group, which would take the caller for a writer
  end
  if came == 0 or came > micros() and ARGV[3] == '' then -- this server's clock was set back
    came = micros()
  end
  local waiters, entry, position = handoff, ARGV[2], 0
  if verb == 'wait' then
    waiters, entry = tickets, ARGV[3]
  end
  if entry ~= '' then
    redis.call('ZADD', waiters, decimal(came), entry)
    redis.call('PEXPIRE', waiters, ARGV[7])
    position = redis.call('ZRANK', waiters, entry)
  end
  return {group and -3 or 0, text, left, position, decimal(came), micros()}
end

-- reservedFor returns for how many milliseconds a free lock is kept for others, or nil.
local function reservedFor()
  if redis.call('GET', KEYS[6]) == text then
    return math.min(redis.call('PTTL', KEYS[6]), gap / 5) -- the writer may be gone before the gap is
  end
  local turn, next = redis.call('GET', KEYS[8]), first(tickets)
  if not turn and next and before(next, ARGV[3]) then
    turn, next = offer(tickets, KEYS[8], ARGV[6]), first(tickets)
  end
  if turn and before(turn, ARGV[3]) and (not readerIn(tickets, turn) or next and before(next, ARGV[3])) then
    return math.max(redis.call('PTTL', KEYS[8]), 0)
  end
end

if value and not group and not invited(value) then
  return refuse(redis.call('PTTL', KEYS[1]))
end
local reserved = not value and verb ~= 'repair' and reservedFor()
if reserved then
  return refuse(reserved)
end

local alone = false -- the group is new, and has nobody but the caller
if not group and verb == 'wait' then
  local turn = ARGV[3] ~= '' and (redis.call('GET', KEYS[8]) or '')
  if turn and before(ARGV[3], turn) then
    redis.pcall('SET', KEYS[8], ARGV[3], 'PX', ARGV[6])
  end
  withdraw()
  return {2}
elseif not group then
  if text + 0 == 2 ^ 53 then
    return redis.error_reply('ERR the token counter of this lock has reached 2^53')
  end
  local hint = math.min(math.max(ARGV[11] + 0, micros() - ARGV[12]), micros() + ARGV[12]) -- as in acquire.lua
  text = decimal(math.max(text + 1, hint, ARGV[13] + 0))
  redis.call('SET', KEYS[2], text, 'PX', decimal(ARGV[10] + ARGV[8])) -- first: a full server refuses it
  redis.call('DEL', KEYS[5], KEYS[8])
  group = {set = KEYS[5], token = text, since = ms(), cut = micros(), awaited = 0, changed = true}
  if value then
    admit(group, invited(value), ARGV[5])
  end
  summon(group)
  alone = redis.call('PTTL', KEYS[5]) == -2
elseif group.awaited <= ms() then
  summon(group, true)
end

for twin in string.gmatch(ARGV[15], '%S+') do -- one server must not give a reader two votes
  if reads(group, twin) then
    return refuse(math.max(redis.call('PTTL', KEYS[1]), 0))
  end
end
-- A reader must not queue ahead of the writer for which the group is closed. The last reader would find
-- it there, and conclude that a writer waits without an entry.
local cameInTime = came > 0 and (came <= group.cut or precedesWriter(came))
local passes = alone or verb == 'repair' or cameInTime or reads(group, id)
local closed = not passes and closedFor(group)
if closed then
  return refuse(math.min(closed, math.max(redis.call('PTTL', KEYS[1]), 0)))
end
if verb ~= 'wait' then
  admit(group, id, ARGV[10])
end
withdraw()
if verb ~= 'wait' or group.changed then
  store(group, ARGV[8], verb == 'wait' and 0 or ARGV[13])
end
return verb == 'wait' and {2} or {1, group.token, micros()}
