-- Begins a guarded script. It takes the guard's keys and two arguments from the end of KEYS and ARGV.
--
-- The rules are these words:
--
--   declared   the guard's keys are in KEYS; otherwise they precede the two arguments
--   cache      a passed check may stand for 50 ms, and a server may refuse INFO
--   node       the server is a node of a quorum, whose check is short
--   recheck    no earlier check may stand for this one
--   ledger     the client keeps a ledger where the record asks for one
--   elections  the count of REPLICAOF commands has to be the record's
--   replicas   the primary must not be cut off from its replicas
--   any=N      any settled record will do that knows a TTL of N milliseconds

local rules = table.remove(ARGV)
local accepted = table.remove(ARGV) -- the record that the client has judged
local function has(rule)
  return string.find(rules, rule, 1, true)
end
local names = has('declared') and KEYS or ARGV
local ledgerKey = has('ledger') and table.remove(names)
local checkedKey = has('cache') and table.remove(names) -- the record that has just passed the check
local floorKey = table.remove(names)
local recordKey = table.remove(names)
local record = accepted

-- isCached returns whether the record has just passed. A longer life means that the clock was set back.
local function isCached()
  return checkedKey and redis.pcall('GET', checkedKey) == record and redis.call('PTTL', checkedKey) <= 50 and not has('recheck')
end

-- refusal returns nil if the script may run, and otherwise an error reply.
local function refusal()
  if not ledgerKey and isCached() then
    return nil
  end
  --#floor
  if has('node') then
    local replication = redis.pcall('INFO', 'replication')
    local replID = 'master_replid:' .. string.match(accepted, '^%S* ?(%S*)') .. '\r'
    if redis.pcall('GET', recordKey) == accepted and type(replication) == 'string' and string.find(replication, replID, 1, true) then
      noteClock(floorKey)
      return nil
    end
  end
  --#observe
  local function number(name)
    return (string.match(record, ' ' .. name .. '=(%d+)') or 0) + 0
  end

  -- isSettled returns whether the record is so old that no client's pause can still last.
  local function isSettled(ttl)
    local began, longest = string.match(record, '^%S+ %S+ %S+ (%d+) %d+ (%d+)')
    local now = redis.call('TIME')[1] * 1000000
    local pausesEnd = began and math.max(began + 2000 * ttl, number('lost') + 2000 * math.max(ttl, number('lostTTL')))
    return began and longest + 0 >= ttl and pausesEnd <= now
  end

  -- isAccepted reads the record, and returns whether the client accepts it.
  local function isAccepted()
    record = redis.pcall('GET', recordKey)
    local ttl = record ~= accepted and string.match(rules, 'any=(%d+)')
    if not ttl then
      return record == accepted
    end
    if names == ARGV and locate(1) then
      record = redis.pcall('GET', recordKey)
    end
    -- If the accepted record has moved, the client has to learn its new name.
    return type(record) == 'string' and record ~= accepted and isSettled(ttl + 0)
  end

  -- isCurrent returns whether the record describes this server, and whether INFO has shown that.
  local function isCurrent(replication)
    local runID, replID = string.match(record, '^(%S+) (%S+)')
    local id, want = field(replication, 'master_replid'), replID
    if not id then
      id, want = field(info('server'), 'run_id'), runID
    end
    if has('replicas') and (number('cutoff') > 0 or replicaState(replication) == 'silent') then
      return false
    elseif not id then
      return checkedKey, false
    elseif id ~= want or has('elections') and elections() ~= number('elections') then
      return false
    end
    local memory = checkedKey and number('evicted') == 0 and memoryState()
    return memory ~= 'evicted' and (memory ~= 'tight' or number('ledger') > 0), true
  end

  local passes = ledgerKey and isCached()
  local replication = not passes and info('replication')
  if replication and field(replication, 'role') == 'slave' then
    return redis.error_reply('READONLY this server is a replica')
  elseif replication and isAccepted() then
    local seen = false
    passes = isCached()
    if not passes then
      passes, seen = isCurrent(replication)
      if passes then
        noteClock(floorKey)
      end
    end
    if passes and seen and checkedKey and not ARGV.floor and (ledgerKey or number('ledger') == 0) then
      pcall(redis.set_repl, redis.REPL_NONE) -- a promoted replica must not find it
      redis.pcall('SET', checkedKey, record, 'PX', 50)
      pcall(redis.set_repl, redis.REPL_ALL)
    end
  end
  if passes and (not checkedKey or number('ledger') == 0 or ledgerExists(record)) or accepted == '' and isSimulated() then
    return nil
  elseif checkedKey and has('recheck') then
    redis.pcall('DEL', checkedKey)
  end
  return redis.error_reply('UNCHECKED the client has to identify this server')
end
