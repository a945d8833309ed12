-- One attempt of a writer or a reader on a guarded node. The keys, arguments and replies are those of
-- acquire.lua or read.lua.

local forReader = KEYS[9] ~= nil -- only read.lua has so many keys

--#include lib/guard

if forReader then
  --#include read
end
--#include acquire
