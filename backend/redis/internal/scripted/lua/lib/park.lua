-- Shared by the scripts that deal with a parked lock. Its value is the owner without the mark,
-- and its expiry is the end of the park, so other clients see an ordinary lock. A record beside
-- it expires with the park, and holds the owner's SHA-1, the token, and the end of the holder's
-- own term in milliseconds of this server's clock.
--
-- Expects lockKey and counterKey.

-- millis returns this server's clock in milliseconds, rounded down.
local function millis()
  local time = redis.call('TIME')
  return time[1] * 1000 + math.floor(time[2] / 1000)
end

-- readPark returns the three fields of a record, or nothing. A release leaves the record behind,
-- so the caller compares it with the lock. The order of the PTTLs matters, since time passes
-- between them on servers before Redis 7.2.
local function readPark(record)
  local hash, token, ends = string.match(redis.call('GET', record) or '', '^(%x+) (%d+) (%d+)$')
  if not hash then
    return
  end
  local before = redis.call('PTTL', lockKey)
  local park = redis.call('PTTL', record)
  local after = redis.call('PTTL', lockKey)
  if before < park then -- the lock was set anew after the park
    return
  end
  if after > park then -- only the holder's term can outlast the park
    return hash, token, millis() + after
  end
  return hash, token, ends + 0
end

-- extend starts the holder's term anew, and never shortens the lock. The caller has set the
-- counter to expire after counterTerm milliseconds, or passes nil. If the lock outlasts the new term, the
-- counter gets as much more.
-- The record may be nil if the lock is not parked, or if the new term outlasts the park.
local function extend(record, term, counterTerm)
  local hash, token, ends
  if record then
    hash, token, ends = readPark(record)
  end
  if hash and hash == redis.sha1hex(redis.call('GET', lockKey)) then
    ends = math.max(ends, millis() + term)
    redis.call('SET', record, string.format('%s %s %.0f', hash, token, ends), 'KEEPTTL')
  end
  local surplus = redis.call('PTTL', lockKey) - term
  if surplus < 0 then
    redis.call('PEXPIRE', lockKey, term)
  elseif counterTerm then
    redis.call('PEXPIRE', counterKey, string.format('%.0f', counterTerm + surplus))
  end
end

