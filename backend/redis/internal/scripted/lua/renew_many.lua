-- Renews n held leases. The keys, arguments and replies mean the same as in renew.lua.
--
-- The keys are n locks and n token counters. After the term, each lock has its owner, its token and its counterTerm.

local KEYS, ARGV = KEYS, ARGV

local term = ARGV[1]

local n = (#ARGV - 1) / 3

-- It changes only expiries, so it never creates a key. It leaves to renew.lua: a lock that is not
-- the owner's, and a counter that is missing, below the token, ahead of the clock, or of a wrong type or
-- value.

--#include lib/many

local values = optional('MGET', 2 * n) or getEach(2 * n)
local latestToken = (call('TIME')[1] + 20) * 1e6
local answers = {{1}}
for i = 1, n do
  local lockKey, counterKey = KEYS[i], KEYS[n + i]
  local owner, token, counterTerm = ARGV[3 * i - 1], ARGV[3 * i], ARGV[3 * i + 1]
  local holder, text = values[i], values[n + i]
  local own = holder == owner or type(holder) == 'string' and '\0unawaited\0' .. holder == owner
  local last = type(text) == 'string' and string.find(text, '^%d+$') and text + 0
  local answer = 0
  if own and last and last <= latestToken and last >= token + 0 then
    local surplus = call('PTTL', lockKey) - term
    local longer = surplus >= 0
    if longer and holder ~= owner then
      answer = {2} -- it may be parked
    else
      call('PEXPIRE', counterKey, longer and string.format('%.0f', counterTerm + surplus) or counterTerm)
      if not longer then
        call('PEXPIRE', lockKey, term)
      end
      answer = 1
    end
  end
  answers[i + 1] = answer
end
return answers
