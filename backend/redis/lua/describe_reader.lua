-- Notes who one of the readers is, in place of any other. It is appended to lib/reading.lua.
--
-- KEYS[1]  the lock
-- KEYS[2]  the holder's description: the reader's ID, 0, and a text. With the group's token in place
--          of the 0, earlier releases would take that token for another holder's.
-- KEYS[3]  the set of the readers
-- ARGV[1]  the reader's owner
-- ARGV[2]  the text
-- ARGV[3]  how long the description is kept, in milliseconds
--
-- Returns  as renew_reader.lua

redis.call('SET', KEYS[2], id .. ' 0 ' .. ARGV[2], 'PX', ARGV[3])
return {1}
