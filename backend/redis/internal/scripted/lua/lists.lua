-- Records which lists of nodes are in use on a node of a quorum. The first argument is not used. From
-- the third on, they are pairs of a list's name and its life in milliseconds.

local listsKey = KEYS[1]
local oldest = ARGV[2] -- the list that comes first if it is not on record; may be empty

-- Returns  {0, names}  of the lists in use, oldest first, separated by spaces. A list that has not
--                      registered with this server process appears again, after "inherited:"
--
-- The first line of the record is the time at which it was written. Each further line has a name, the
-- rest of its life at that time, and a run_id. So a clock that is set back lengthens no life.

local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local info = redis.pcall('INFO', 'server')
local ownRunID = type(info) == 'string' and string.match(info, 'run_id:(%S+)') or '-'
local names, lives, runIDs, longest = {}, {}, {}, 0

local function keep(name, life, runID, isOldest)
  if life > 0 then
    if not lives[name] then
      table.insert(names, isOldest and 1 or #names + 1, name)
    end
    lives[name], runIDs[name] = math.max(lives[name] or 0, life), runID
    longest = math.max(longest, life)
  end
end

local stored = redis.call('GET', listsKey) or ''
local elapsed = math.max(now - (string.match(stored, '^%d+') or now), 0)
for name, life, runID in string.gmatch(stored, '\n(%S+) (%d+) (%S+)') do
  keep(name, life - elapsed, runID)
end
for i = 3, #ARGV, 2 do
  keep(ARGV[i], tonumber(ARGV[i + 1]), ownRunID, ARGV[i] == oldest)
end

if longest > 0 then
  local lines = {string.format('%.0f', now)}
  for i = 1, #names do
    local name = names[i]
    lines[i + 1] = string.format('%s %.0f %s', name, lives[name], runIDs[name])
    if runIDs[name] ~= ownRunID then
      table.insert(names, 'inherited:' .. name)
    end
  end
  longest = string.format('%.0f', longest)
  redis.call('PEXPIRE', listsKey, longest) -- after which a server that is out of memory allows SET
  redis.call('SET', listsKey, table.concat(lines, '\n'), 'PX', longest)
end
return {0, table.concat(names, ' ')}
