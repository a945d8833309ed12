-- The end of the scripts that release a writer's lease.
--
-- Expects tombstonesKey, owner, tombstoneLife, and holder, whose lock it was before the script.

--#include lib/tombstone

addTombstone(tombstonesKey, owner, tombstoneLife)
if holder and holder ~= owner then
  return {string.find(holder, '\0readers\0', 1, true) and -3 or -1}
end
return {holder and 1 or 0}
