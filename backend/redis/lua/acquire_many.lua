-- One attempt at each of n locks, without a floor or a ticket. It is appended to lib/many.lua, and
-- on a guarded node to lib/guard.lua. The keys, arguments and replies are those of acquire.lua.
--
-- KEYS     n locks, n token counters, n sets of tombstones; with a queue n turns; guarded the marker
-- ARGV[1]  the term in milliseconds
-- ARGV[2]  how far from this server's clock a client's may lie, in microseconds
-- ARGV[3]  how long a counter outlives this call, in milliseconds
-- ARGV[4]  guarded: what the marker was when the client last looked; otherwise empty
-- ARGV[5…] for each lock: the owner after the mark, and the client's clock in microseconds
--
-- It grants free locks and refuses those of other owners. It leaves to acquire.lua: a lock that is
-- the owner's already, is reserved or was just granted here, an owner with a tombstone, a key with
-- a wrong type or value, and all locks if the marker has changed.

local n = (#ARGV - 4) / 2
local term, reach, life, guarded = ARGV[1], ARGV[2] + 0, ARGV[3], ARGV[4] ~= ''
local turns = #KEYS >= 4 * n
local time = call('TIME')
local now = time[1] * 1000000 + time[2]
local answers = {{2, now}}
for i = 1, n do
  answers[i + 1] = 0
end
if guarded and changed(KEYS[#KEYS], ARGV[4]) then
  return answers
end

-- If no key exists but the strings that MGET returns, there is no tombstone, no turn and no key of
-- a wrong type. Otherwise each lock has to be checked by itself.
local values, strings = optional('MGET', 2 * n), 0
for i = 1, values and 2 * n or 0 do
  if values[i] then
    strings = strings + 1
  end
end
local clear = values and optional('EXISTS', turns and 4 * n or 3 * n) == strings
if not clear then
  values = getEach(2 * n)
end

local granted = {} -- the values are out of date for these locks
for i = 1, n do
  local lock, holder, text = KEYS[i], values[i], values[n + i] or '0'
  local owner, proposal = ARGV[3 + 2 * i], ARGV[4 + 2 * i]
  local last = type(text) == 'string' and string.find(text, '^%d+$') and text + 0
  if not last or last >= 2 ^ 53 or granted[lock] then
    -- left to acquire.lua
  elseif holder then
    if type(holder) == 'string' and holder ~= owner and '\0unawaited\0' .. holder ~= owner then
      answers[i + 1] = {string.find(holder, '\0readers\0', 1, true) and -3 or 0, text, call('PTTL', lock), now}
    end
  elseif clear or not (redis.pcall('ZSCORE', KEYS[2 * n + i], owner) or turns and redis.pcall('GET', KEYS[3 * n + i])) then
    local clock, token, answer = proposal + 0, proposal, 1
    if clock <= last or clock < now - reach or clock > now + reach then
      local number = math.max(last + 1, math.min(math.max(clock, now - reach), now + reach))
      token = string.format('%.0f', number)
      answer = {1, token, now, string.format('%.0f', last > 0 and last + 1 or number)}
    end
    call('SET', KEYS[n + i], token, 'PX', life) -- first, so that an error leaves no lock with an old token
    call('SET', lock, owner, 'PX', term)
    granted[lock], answers[i + 1] = true, answer
  end
end
return answers
