-- Sets refused to an error reply unless the script may run. Each lock runs this, so the usual case makes
-- no function, and calls the server once.
--
-- Expects the variables of terms.lua.

-- A client with a ledger has to see that the ledger still exists.
local mayUseCache = checkedKey and not ledgerKey and not find(rules, 'recheck', 1, true)
local cachedFor = mayUseCache and redis.pcall('PTTL', checkedKey)
local isCached = type(cachedFor) == 'number' and cachedFor >= 0 and cachedFor <= 50 -- more: the clock was set back
local refused = not isCached and (function()
  local function has(rule)
    return find(rules, rule, 1, true)
  end
  local function cache(key, life)
    pcall(redis.set_repl, redis.REPL_NONE) -- a promoted replica must not find it
    redis.pcall('SET', key, '', 'PX', life)
    pcall(redis.set_repl, redis.REPL_ALL)
  end
  --#floor
  record = redis.pcall('GET', recordKey)
  local isKnown = type(record) == 'string' and string.sub(redis.sha1hex(record), 1, 16) == accepted
  if isKnown and has('node') then
    local replication = redis.pcall('INFO', 'replication')
    if type(replication) == 'string' and find(replication, 'master_replid:' .. string.match(record, '^%S+ (%S+)') .. '\r', 1, true) then
      local _, clockWasSetBack = noteClock(floorKey)
      if mayUseCache and not clockWasSetBack then
        cache(checkedKey, '2')
      end
      return nil
    end
  end
  --#observe
  if has('node') then
    -- A snapshot may have brought back the cached check of a client that has accepted the record.
    redis.pcall('DEL', type(record) == 'string' and cacheKeyOf(record) or checkedKey)
  end
  local isStrict = has('strict') or has('node')
  local function number(name)
    return (string.match(record, ' ' .. name .. '=(%d+)') or 0) + 0
  end

  -- isSettled returns whether the record is so old that no client's pause can still last.
  local function isSettled(ttl)
    local began, longest = string.match(record, '^%S+ %S+ %S+ (%d+) %d+ (%d+)')
    local now = redis.call('TIME')[1] * 1000000
    local twiceInMicros = 2000 -- for each millisecond of a TTL
    local pausesEnd = began and math.max(began + twiceInMicros * ttl, number('lost') + twiceInMicros * math.max(ttl, number('lostTTL')))
    return began and longest + 0 >= ttl and pausesEnd <= now
  end

  -- isAnyAccepted returns whether the client accepts a record that it has not judged.
  local function isAnyAccepted()
    local ttl = string.match(rules, 'any=(%d+)')
    if ttl and not has('declared') and (locate(1) or {})[1] then
      record = redis.pcall('GET', recordKey)
    end
    -- If the accepted record has moved, the client has to learn its new name.
    return ttl and type(record) == 'string' and stampOf(record) ~= accepted and isSettled(ttl + 0)
  end

  -- isCurrent returns whether the record describes this server, and whether INFO has shown that.
  local function isCurrent(replication)
    local runID, replID = string.match(record, '^(%S+) (%S+)')
    local id, want = idIn(replication, 'master_replid'), replID
    if not id then
      id, want = idIn(info('server'), 'run_id'), runID
    end
    local isCutOff = has('replicas') and (number('cutoff') > 0 or replicaState(replication) == 'silent')
    if isCutOff or not id then
      return not isCutOff and not isStrict, false
    end
    local wasElected = has('elections') and elections() ~= number('elections')
    if id ~= want or wasElected then
      return false
    end
    local memory = not isStrict and number('evicted') == 0 and memoryState()
    local needsLedger = memory == 'tight' and number('ledger') == 0
    return memory ~= 'evicted' and not needsLedger, true
  end

  local passes = isKnown or isAnyAccepted()
  local cacheKey = passes and not isStrict and cacheKeyOf(record)
  local left = cacheKey and not has('recheck') and redis.pcall('PTTL', cacheKey)
  local recordIsCached = type(left) == 'number' and left >= 0 and left <= 50
  local hasLedger = passes and not isStrict and number('ledger') > 0
  if not recordIsCached then
    local replication, seen = info('replication'), false
    if field(replication, 'role') == 'slave' then
      return redis.error_reply('READONLY this server is a replica')
    elseif passes then
      passes, seen = isCurrent(replication)
    end
    if passes then
      local _, clockWasSetBack = noteClock(floorKey)
      local ignoresLedger = hasLedger and not ledgerKey
      if seen and cacheKey and not clockWasSetBack and not ignoresLedger then
        cache(cacheKey, '50')
      end
    end
  end
  local isUnidentified = accepted == ''
  if passes and (not hasLedger or ledgerExists(record)) or isUnidentified and isSimulated() then
    return nil
  elseif not isStrict and has('recheck') then
    redis.pcall('DEL', cacheKey or checkedKey)
  end
  return redis.error_reply('UNCHECKED the client has to identify this server')
end)()
