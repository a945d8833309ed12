-- Reads the clock by which the waiters of a lock are ordered. The key is the lock, which only leads the
-- script to its server.
--
-- Returns  {0, time}  in microseconds

local time = redis.call('TIME')
return {0, time[1] * 1000000 + time[2]}
