-- Begins a script that may grant a lock, for a client with Options.Quarantine. See failover_tenure.go.
--
-- The client adds a last argument, the tenure that it trusts. A primary in another tenure changes
-- nothing, and returns the error
--
--   TENURE id elections seconds cluster replica...
--
--   id         its replication ID
--   elections  how often it has run REPLICAOF, or SLAVEOF as sentinels call it
--   seconds    its uptime if it has been a primary all the time, else 0
--   cluster    1 on a node of a cluster, else 0
--   replica    the entry of each replica in INFO
do
  local trusted = ARGV[#ARGV] -- a tenure whose quarantine is over, as "id elections", or empty

  local function has(text, part)
    return string.find(text, part, 1, true)
  end
  local function after(text, label, pattern) -- or 0
    local _, last = has(text, label)
    return last and string.match(text, pattern, last + 1) or 0
  end
  local info = redis.pcall('INFO', 'replication')
  if type(info) ~= 'string' or not has(info, 'master_replid:') then
    return redis.error_reply('ERR a quarantine needs INFO in scripts: allow +info, or use a server that has it')
  end
  if not has(info, 'role:master') then -- a replica shows the ID of its primary
    return redis.error_reply('READONLY this server is a replica')
  end
  local commands = redis.call('INFO', 'commandstats')
  local elections = after(commands, 'cmdstat_replicaof:calls=', '^%d+') + after(commands, 'cmdstat_slaveof:calls=', '^%d+')
  local tenure = after(info, 'master_replid:', '^%x*') .. ' ' .. elections
  if tenure ~= trusted then
    local memory = redis.call('INFO', 'memory')
    if string.find(memory, '\nmaxmemory:[1-9]') and not has(memory, 'maxmemory_policy:noeviction') then
      return redis.error_reply('ERR a quarantine does not notice evicted locks: set maxmemory-policy noeviction')
    end
    local cluster = has(redis.call('INFO', 'cluster'), 'cluster_enabled:1')

    -- A promotion sets the second offset. But if the server had no copy yet, its first replica erases
    -- that. Only the count of elections shows the promotion then, and in a cluster nothing does.
    -- The end of the backlog erases the offset too. The bytes that the server has replicated remain.
    local mayBePromoted = not has(info, 'second_repl_offset:-1') or elections > 0
      or cluster and has(info, 'repl_backlog_active:1')
      or cluster and string.find(redis.call('INFO', 'stats'), 'total_net_repl_input_bytes:[1-9]')
    local seconds = not mayBePromoted and string.match(redis.call('INFO', 'server'), 'uptime_in_seconds:(%d+)') or 0

    local words = {'TENURE', tenure, seconds, cluster and 1 or 0}
    for replica in string.gmatch(info, '\nslave%d+:(%S+)') do
      table.insert(words, replica)
    end
    return redis.error_reply(table.concat(words, ' '))
  end
end

