-- Ends a script whose caller gave up before the client could write it. The client then sends an empty
-- owner (see secret.go in package server). Nobody reads the reply, and nobody would release a grant.
--
-- Expects owner.

if owner == '' then
  return {0}
end
