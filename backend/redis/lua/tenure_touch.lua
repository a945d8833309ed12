-- Writes the record of tenures again as it is, so that a WAIT counts the replicas that follow now.
--
-- KEYS[1]  the tenures: see tenure_age.lua
--
-- Returns  {1}

redis.call('SET', KEYS[1], redis.call('GET', KEYS[1]) or '')
return {1}
