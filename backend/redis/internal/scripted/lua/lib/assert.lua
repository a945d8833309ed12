-- Raises the counter of a held lock to token, and starts its life anew. It defines text, the counter's
-- value, and adapts counterTerm to that value. The counter may be gone (evicted, deleted), and later
-- grants still have to be above this token.
--
-- Expects counterKey, token, term, counterTerm and lib/counter.lua.

local text = redis.call('GET', counterKey) or '0'
--#include lib/last
local time = redis.call('TIME')
counterTerm = counterTermOf(math.max(last, token + 0), time[1] * 1000000 + time[2], term, counterTerm)
-- A server that is out of memory allows PEXPIRE, and after it any other write of the script.
redis.call('PEXPIRE', counterKey, counterTerm)
if last < token + 0 then
  text = string.format('%.0f', token + 0)
  redis.call('SET', counterKey, text, 'PX', counterTerm)
end
