//go:build unix

package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// adviceCase describes a mistake for which dmutex prints advice, and a fix that follows that
// advice. In serverFix and fixedScript, $1 and $2 expand to the capture groups of pattern, and $$
// is a dollar sign.
type adviceCase struct {
	// serverSetup has Redis commands that prepare the test's server. Scripts find that server in
	// $HOST and $DMUTEX_BACKEND.
	serverSetup string

	wrongScript string // a script that makes dmutex print the advice
	pattern     string // a regular expression that matches the advice
	serverFix   string // Redis commands that apply the advice

	// fixedScript must succeed without getting the advice. It defaults to wrongScript.
	fixedScript string
}

const (
	enableEviction = "CONFIG SET maxmemory 100mb maxmemory-policy allkeys-lru"
	requireAppUser = "ACL SETUSER app on >secret ~* &* +@all\nACL SETUSER default -evalsha -eval"

	// promoteToPrimary triggers a quarantine, during which the server grants no locks. The tests
	// use a promotion because its quarantine begins only with the first attempt to lock. A new
	// server's quarantine begins when the server starts, and might be over before a slow machine
	// has started dmutex. The flush removes the record of startRedis, whose TTL is an hour.
	promoteToPrimary = "FLUSHALL\nREPLICAOF NO ONE"
)

var singleServerAdviceCases = map[string]adviceCase{
	"a term beyond --max-hold": {wrongScript: "dmutex run --max-hold 20 --ttl 30 a -- job", pattern: `--max-hold (\S+) .* make (\S+) shorter`,
		fixedScript: "dmutex run --max-hold $1 $2 $1 a -- job"},
	"a short --max-hold": {wrongScript: "dmutex run --max-hold 0.9 a -- job", pattern: `--max-hold (\S+) .* or a (\S+) that is as short`,
		fixedScript: "dmutex run --max-hold $1 $2 $1 a -- job"},
	"a long term":           {wrongScript: "dmutex run --ttl 1h a -- job", pattern: `invalid (\S+): .* more than the (\S+) that`, fixedScript: "dmutex run $1 $2 a -- job"},
	"a late option":         {wrongScript: "dmutex run a -n -- job", pattern: `before NAME, not after it: (\S+)`, fixedScript: "dmutex run $1 a -- job"},
	"a job in the folder":   {wrongScript: "cd bin; PATH=${PATH%:*}:.; dmutex run a -- job", pattern: `write (\./\S+)`, fixedScript: "cd bin; dmutex run a -- $1"},
	"status without a name": {wrongScript: "dmutex status", pattern: `use (dmutex \w+)`, fixedScript: "$1"},
	"acquire on files":      {wrongScript: "dmutex acquire --backend file://$PWD --for 1m a", pattern: `use (dmutex \w+)`, fixedScript: "$1 --backend file://$$PWD a -- job"},
	"a credential as an argument": {wrongScript: "dmutex acquire --for 1h a >credential; dmutex release x", pattern: `put the credential into (\w+)`,
		fixedScript: "read -r $1 <credential; export $1; dmutex release"},
	"status of slots": {wrongScript: "dmutex run --min-hold 1h --slots 2 b -- job; dmutex status b",
		pattern: `(dmutex \w+) shows them`, fixedScript: "case $$($1) in *b#*) ;; *) false; esac"},
	"a config file for all": {wrongScript: `umask 0; echo "backend = $DMUTEX_BACKEND" >conf; dmutex run --config conf a -- job`, pattern: `(chmod \S+ conf)`,
		fixedScript: "/bin/$1; dmutex run --config conf a -- job"},
	"a password for all": {serverSetup: requireAppUser, wrongScript: `umask 022; echo "backend = redis://app:secret@$HOST" >conf; dmutex run --config conf a -- job`,
		pattern: `(chmod \S+ conf)`, fixedScript: "/bin/$1; dmutex run --config conf a -- job"},
	"a password as an argument": {serverSetup: requireAppUser, wrongScript: "dmutex run --backend redis://app:secret@$HOST a -- job",
		pattern:     `put the URL into (\w+) .* the password into (\w+)`,
		fixedScript: "$1=redis://app:secret@$$HOST dmutex run a -- job; $2=secret dmutex run --backend redis://app@$$HOST a -- job"},
	"a password of the new store": {serverSetup: requireAppUser, wrongScript: "dmutex run --backend file://$PWD --move-to redis://app:secret@$HOST a -- job",
		pattern: `put the URL into (\w+)`, fixedScript: "$1=redis://app:secret@$$HOST dmutex run --backend file://$$PWD a -- job"},
	"no cluster":           {wrongScript: "dmutex run --backend redis+cluster://$HOST a -- job", pattern: `begin its URL with (\S+)`, fixedScript: "dmutex run --backend $1$$HOST a -- job"},
	"no sentinel":          {wrongScript: "dmutex run --backend redis+sentinel://$HOST/a a -- job", pattern: `begin its URL with (\S+)`, fixedScript: "dmutex run --backend $1$$HOST a -- job"},
	"no TLS":               {wrongScript: "dmutex run --backend rediss://$HOST a -- job", pattern: `begin its URL with (\S+)`, fixedScript: "dmutex run --backend $1://$$HOST a -- job"},
	"a key without expiry": {serverSetup: "SET a 1", wrongScript: "dmutex run -n --verbose a -- job", pattern: "delete it", serverFix: "DEL a"},
	"eviction with a quarantine": {serverSetup: enableEviction, wrongScript: `dmutex run --backend "$DMUTEX_BACKEND?quarantine=true&max_ttl=1s" a -- job`,
		pattern: `(\S+) is \S+ instead of (\w+)`, serverFix: "CONFIG SET $1 $2"},
	"a quarantine": {serverSetup: promoteToPrimary, wrongScript: `dmutex run --verbose --patience 0 --backend "$DMUTEX_BACKEND?quarantine=true&max_ttl=1s" a -- job`,
		pattern: "wait for that", fixedScript: `dmutex run --backend "$$DMUTEX_BACKEND?quarantine=true&max_ttl=1s" a -- job`},
	"a quarantine beyond --patience": {serverSetup: promoteToPrimary, wrongScript: `dmutex run -n --patience 0 --backend "$DMUTEX_BACKEND?quarantine=true&max_ttl=1s" a -- job`,
		pattern: `has restarted .* use (--patience \S+) or more`, fixedScript: `dmutex run -n $1 --backend "$$DMUTEX_BACKEND?quarantine=true&max_ttl=1s" a -- job`},
	"a new server": {serverSetup: "FLUSHALL", wrongScript: "dmutex run -w 0.5 a -- job", pattern: `add (\S+) to the URL`,
		fixedScript: `dmutex run -w 5 --backend "$$DMUTEX_BACKEND?$1" a -- job`},

	"doctor on eviction": {serverSetup: enableEviction, wrongScript: "dmutex doctor", pattern: `CONFIG SET maxmemory.*`, serverFix: "$0"},
	"doctor on fsync":    {serverSetup: "CONFIG SET appendonly yes appendfsync everysec", wrongScript: "dmutex doctor", pattern: `CONFIG SET .*`, serverFix: "$0"},
	"doctor on the disk": {wrongScript: "dmutex doctor", pattern: `set (\w+ \w+) and (\w+ \w+),`, serverFix: "CONFIG SET $1 $2"},
	"doctor on restarts": {wrongScript: "dmutex doctor", pattern: `add (\S+) to the URL`,
		fixedScript: `DMUTEX_BACKEND="$$DMUTEX_BACKEND?$1&max_ttl=1s"; dmutex run a -- job; dmutex doctor`},
	"doctor without INFO": {serverSetup: "ACL SETUSER default -info", wrongScript: "dmutex doctor", pattern: `'(\w+)' command: give the user the rights`,
		serverFix: "ACL SETUSER default +$1"},
	"doctor without TIME": {serverSetup: "ACL SETUSER default -time", wrongScript: "dmutex doctor", pattern: `allow (\+\w+)`, serverFix: "ACL SETUSER default $1"},
	"doctor without its lock": {serverSetup: "ACL SETUSER default resetkeys ~*mine*", wrongScript: "dmutex doctor", pattern: `may take \((\S+)\)`,
		fixedScript: "dmutex doctor $1 mine"},
}

// deploymentAdviceCases uses the servers that TestAdviceOnDeploymentsWorks starts.
var deploymentAdviceCases = map[string]adviceCase{
	"a node of a cluster": {wrongScript: "dmutex run --patience 0 --backend redis://$NODE elsewhere -- job", pattern: `begin its URL with (\S+://)`,
		fixedScript: "dmutex run --backend $1$$NODE elsewhere -- job"},
	"replicas on a cluster": {wrongScript: `dmutex run --backend "redis+cluster://$NODE?replicas=1" a -- job`, pattern: `use the (\w+) alone`,
		fixedScript: `dmutex run --backend "redis+cluster://$$NODE?$1=true&max_ttl=1s" a -- job`},
	"a sentinel": {wrongScript: "dmutex run --backend redis://$SENTINEL b -- job", pattern: `begin its URL with (\S+://)`,
		fixedScript: "dmutex run --backend $1$$SENTINEL/locks b -- job"},
	"too few replicas": {wrongScript: `dmutex run --patience 0 --backend "redis://$PRIMARY?replicas=1&max_ttl=1s" c -- job`, pattern: `set (\w+)=(\d)`,
		fixedScript: `dmutex run --backend "redis://$$PRIMARY?$1=$2&max_ttl=1s" c -- job`},
	"doctor on a failover": {wrongScript: `dmutex doctor --lock d --backend "redis://$PRIMARY?quarantine=true&max_ttl=1s"`, pattern: `add (\S+) to the URL`,
		fixedScript: `export DMUTEX_BACKEND="redis://$$PRIMARY?$1&max_ttl=1s"; dmutex run d -- job; dmutex doctor --lock d`},
	"TLS": {wrongScript: "dmutex run --backend redis://$SECURE e -- job", pattern: `begin its URL with (\w+)`,
		fixedScript: "dmutex run --cacert $$CA --backend $1://$$SECURE e -- job"},
	"the authority of the new store": {wrongScript: "dmutex run --move-to rediss://$SECURE f -- job", pattern: `with --(\w+), .* for (\S+) in the new store's config file`,
		fixedScript: `umask 077; echo "backend = rediss://$$SECURE" >new; echo "$1 = $$CA" >>new; dmutex run $2 new f -- job`},
}

func TestFollowingAdviceFixesSingleServerErrors(t *testing.T) {
	skipIfShort(t)
	if ranInSubprocess(t) {
		return
	}
	redistest.NeedsControl(t, redistest.Flavours()[0])
	runAdviceCases(t, singleServerAdviceCases)
}

func TestAdviceOnDeploymentsWorks(t *testing.T) {
	skipIfShort(t)
	if ranInSubprocess(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	cluster := redistest.StartCluster(t, f, 2, 0)
	node := cluster.Masters[0]
	if cluster.Owner("elsewhere").Addr == node.Addr {
		node = cluster.Masters[1]
	}
	group := redistest.StartSentinels(t, f, 3, 1)
	ca := redistest.NewCA(t)
	secure, port := redistest.StartTLS(t, f, ca)
	secure.DeclareNew()
	runAdviceCases(t, deploymentAdviceCases,
		"NODE="+node.Addr, "SENTINEL="+group.Sentinels[0].Addr, "PRIMARY="+group.Primary.Addr, "SECURE=127.0.0.1:"+port, "CA="+ca.File)
}

// One of three servers is down and a second still has a leftover lock, which prevents a majority.
// The revoke command that dmutex suggests must make the lock available again.
func TestAdviceToRevokeALeftoverLockWorks(t *testing.T) {
	skipIfShort(t)
	if ranInSubprocess(t) {
		return
	}
	servers := newQuorum(t)
	o := newOperatorShell(t, "DMUTEX_BACKEND=redis://"+strings.Join(redistest.Addrs(servers), " redis://")+"?max_ttl=3s")
	o.mustRun("dmutex acquire --for 1h a")
	if servers[0].Client().PTTL(t.Context(), "a").Val().Minutes() < 1 {
		t.Skip("not checked: a leftover, since the first node was too slow to get the park")
	}
	mustSendCommands(t, servers[1], "DEL a")
	servers[2].Kill()
	adviceCase{wrongScript: "dmutex run -n --patience 0 a -- job", pattern: `run (dmutex revoke .*) NAME`, fixedScript: "$1 a 2>/dev/null || test $$? = 69; dmutex run a -- job"}.follow(o, servers[0])
}

func runAdviceCases(t *testing.T, table map[string]adviceCase, env ...string) {
	for name, a := range table {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startRedis(t)
			a.follow(newOperatorShell(t, append([]string{"HOST=" + s.Addr, "DMUTEX_BACKEND=redis://" + s.Addr}, env...)...), s)
		})
	}
}

func (a adviceCase) follow(o operatorShell, s *redistest.Server) {
	t := o.t
	mustSendCommands(t, s, a.serverSetup)
	_, said := o.run(a.wrongScript)
	says := regexp.MustCompile(a.pattern)
	match := says.FindStringSubmatchIndex(said)
	if match == nil || regexp.MustCompile(`Options\.|goredis|DeclareNew|Unguarded`).MatchString(said) {
		t.Fatalf("%s printed\n%s\nwant the advice %s, and no name from Go", a.wrongScript, said, a.pattern)
	}
	withRecipe := func(template string) string { return string(says.ExpandString(nil, template, said, match)) }
	mustSendCommands(t, s, withRecipe(a.serverFix))
	right := a.wrongScript
	if a.fixedScript != "" {
		right = withRecipe(a.fixedScript)
	}
	if out := o.mustRun(right); says.MatchString(out) {
		t.Errorf("%s still gets the advice:\n%s", right, out)
	}
}
