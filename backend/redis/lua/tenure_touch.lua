-- Writes the record of tenures again as it is, so that a WAIT counts the replicas that follow now.

local tenuresKey = KEYS[1] -- see tenure_age.lua

-- Returns  {1}

redis.call('SET', tenuresKey, redis.call('GET', tenuresKey) or '')
return {1}
