//go:build unix

package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// advice is a situation in which dmutex says what to do, and the steps of an operator who does it.
// In remedy and right, $1 and $2 are the groups of says, and $$ is a dollar sign.
type advice struct {
	prepare string // commands for the server $HOST, which DMUTEX_BACKEND names
	wrong   string // a script that gets the advice
	says    string // a pattern
	remedy  string // commands for that server
	right   string // a script that succeeds, and no longer gets the advice; by default the wrong one
}

const (
	evicting = "CONFIG SET maxmemory 100mb maxmemory-policy allkeys-lru"
	withUser = "ACL SETUSER app on >secret ~* &* +@all\nACL SETUSER default -evalsha -eval"

	// The quarantine of a promoted server begins with the first attempt to lock. That of a new one begins with
	// its start, and may be over before a slow machine has started dmutex.
	promoted = "REPLICAOF NO ONE"
)

var adviceOnOneServer = map[string]advice{
	"a term beyond --max-hold": {wrong: "dmutex run --max-hold 20 --ttl 30 a -- job", says: `--max-hold (\S+) .* make (\S+) shorter`,
		right: "dmutex run --max-hold $1 $2 $1 a -- job"},
	"a short --max-hold": {wrong: "dmutex run --max-hold 0.9 a -- job", says: `--max-hold (\S+) .* or a (\S+) that is as short`,
		right: "dmutex run --max-hold $1 $2 $1 a -- job"},
	"a long term":           {wrong: "dmutex run --ttl 1h a -- job", says: `invalid (\S+): .* more than the (\S+) that`, right: "dmutex run $1 $2 a -- job"},
	"a late option":         {wrong: "dmutex run a -n -- job", says: `before NAME, not after it: (\S+)`, right: "dmutex run $1 a -- job"},
	"a job in the folder":   {wrong: "cd bin; PATH=${PATH%:*}:.; dmutex run a -- job", says: `write (\./\S+)`, right: "cd bin; dmutex run a -- $1"},
	"status without a name": {wrong: "dmutex status", says: `use (dmutex \w+)`, right: "$1"},
	"acquire on files":      {wrong: "dmutex acquire --backend file://$PWD --for 1m a", says: `use (dmutex \w+)`, right: "$1 --backend file://$$PWD a -- job"},
	"a credential as an argument": {wrong: "dmutex acquire --for 1h a >credential; dmutex release x", says: `put the credential into (\w+)`,
		right: "read -r $1 <credential; export $1; dmutex release"},
	"status of slots": {wrong: "dmutex run --min-hold 1h --slots 2 b -- job; dmutex status b",
		says: `(dmutex \w+) shows them`, right: "case $$($1) in *b#*) ;; *) false; esac"},
	"a config file for all": {wrong: `umask 0; echo "backend = $DMUTEX_BACKEND" >conf; dmutex run --config conf a -- job`, says: `(chmod \S+ conf)`,
		right: "/bin/$1; dmutex run --config conf a -- job"},
	"a password for all": {prepare: withUser, wrong: `umask 022; echo "backend = redis://app:secret@$HOST" >conf; dmutex run --config conf a -- job`,
		says: `(chmod \S+ conf)`, right: "/bin/$1; dmutex run --config conf a -- job"},
	"a password as an argument": {prepare: withUser, wrong: "dmutex run --backend redis://app:secret@$HOST a -- job",
		says:  `put the URL into (\w+) .* the password into (\w+)`,
		right: "$1=redis://app:secret@$$HOST dmutex run a -- job; $2=secret dmutex run --backend redis://app@$$HOST a -- job"},
	"a password of the new store": {prepare: withUser, wrong: "dmutex run --backend file://$PWD --move-to redis://app:secret@$HOST a -- job",
		says: `put the URL into (\w+)`, right: "$1=redis://app:secret@$$HOST dmutex run --backend file://$$PWD a -- job"},
	"no cluster":           {wrong: "dmutex run --backend redis+cluster://$HOST a -- job", says: `begin its URL with (\S+)`, right: "dmutex run --backend $1$$HOST a -- job"},
	"no sentinel":          {wrong: "dmutex run --backend redis+sentinel://$HOST/a a -- job", says: `begin its URL with (\S+)`, right: "dmutex run --backend $1$$HOST a -- job"},
	"no TLS":               {wrong: "dmutex run --backend rediss://$HOST a -- job", says: `begin its URL with (\S+)`, right: "dmutex run --backend $1://$$HOST a -- job"},
	"a key without expiry": {prepare: "SET a 1", wrong: "dmutex run -n --verbose a -- job", says: "delete it", remedy: "DEL a"},
	"eviction with a quarantine": {prepare: evicting, wrong: `dmutex run --backend "$DMUTEX_BACKEND?quarantine=true&max_ttl=1s" a -- job`,
		says: `(\S+) is \S+ instead of (\w+)`, remedy: "CONFIG SET $1 $2"},
	"a quarantine": {prepare: promoted, wrong: `dmutex run --verbose --patience 0 --backend "$DMUTEX_BACKEND?quarantine=true&max_ttl=1s" a -- job`,
		says: "wait for that", right: `dmutex run --backend "$$DMUTEX_BACKEND?quarantine=true&max_ttl=1s" a -- job`},
	"a quarantine beyond --patience": {prepare: promoted, wrong: `dmutex run -n --patience 0 --backend "$DMUTEX_BACKEND?quarantine=true&max_ttl=1s" a -- job`,
		says: `has restarted .* use (--patience \S+) or more`, right: `dmutex run -n $1 --backend "$$DMUTEX_BACKEND?quarantine=true&max_ttl=1s" a -- job`},

	"doctor on eviction": {prepare: evicting, wrong: "dmutex doctor", says: `CONFIG SET maxmemory.*`, remedy: "$0"},
	"doctor on fsync":    {prepare: "CONFIG SET appendonly yes appendfsync everysec", wrong: "dmutex doctor", says: `CONFIG SET .*`, remedy: "$0"},
	"doctor on the disk": {wrong: "dmutex doctor", says: `set (\w+ \w+) and (\w+ \w+),`, remedy: "CONFIG SET $1 $2"},
	"doctor on restarts": {wrong: "dmutex doctor", says: `add (\S+) to the URL`,
		right: `DMUTEX_BACKEND="$$DMUTEX_BACKEND?$1&max_ttl=1s"; dmutex run a -- job; dmutex doctor`},
	"doctor without INFO": {prepare: "ACL SETUSER default -info", wrong: "dmutex doctor", says: `'(\w+)' command: give the user the rights`,
		remedy: "ACL SETUSER default +$1"},
	"doctor without TIME": {prepare: "ACL SETUSER default -time", wrong: "dmutex doctor", says: `allow (\+\w+)`, remedy: "ACL SETUSER default $1"},
	"doctor without its lock": {prepare: "ACL SETUSER default resetkeys ~*mine*", wrong: "dmutex doctor", says: `may take \((\S+)\)`,
		right: "dmutex doctor $1 mine"},
}

// adviceOnDeployments uses the servers that TestAdviceOnDeploymentsWorks starts.
var adviceOnDeployments = map[string]advice{
	"a node of a cluster": {wrong: "dmutex run --patience 0 --backend redis://$NODE elsewhere -- job", says: `begin its URL with (\S+://)`,
		right: "dmutex run --backend $1$$NODE elsewhere -- job"},
	"replicas on a cluster": {wrong: `dmutex run --backend "redis+cluster://$NODE?replicas=1" a -- job`, says: `use the (\w+) alone`,
		right: `dmutex run --backend "redis+cluster://$$NODE?$1=true&max_ttl=1s" a -- job`},
	"a sentinel": {wrong: "dmutex run --backend redis://$SENTINEL b -- job", says: `begin its URL with (\S+://)`,
		right: "dmutex run --backend $1$$SENTINEL/locks b -- job"},
	"too few replicas": {wrong: `dmutex run --patience 0 --backend "redis://$PRIMARY?replicas=1&max_ttl=1s" c -- job`, says: `set (\w+)=(\d)`,
		right: `dmutex run --backend "redis://$$PRIMARY?$1=$2&max_ttl=1s" c -- job`},
	"doctor on a failover": {wrong: `dmutex doctor --lock d --backend "redis://$PRIMARY?quarantine=true&max_ttl=1s"`, says: `add (\S+) to the URL`,
		right: `export DMUTEX_BACKEND="redis://$$PRIMARY?$1&max_ttl=1s"; dmutex run d -- job; dmutex doctor --lock d`},
	"TLS": {wrong: "dmutex run --backend redis://$SECURE e -- job", says: `begin its URL with (\w+)`,
		right: "dmutex run --cacert $$CA --backend $1://$$SECURE e -- job"},
	"the authority of the new store": {wrong: "dmutex run --move-to rediss://$SECURE f -- job", says: `with --(\w+), .* for (\S+) in the new store's config file`,
		right: `umask 077; echo "backend = rediss://$$SECURE" >new; echo "$1 = $$CA" >>new; dmutex run $2 new f -- job`},
}

func TestAdviceOnOneServerWorks(t *testing.T) {
	long(t)
	if ranApart(t) {
		return
	}
	redistest.NeedsControl(t, redistest.Flavours()[0])
	followAll(t, adviceOnOneServer)
}

func TestAdviceOnDeploymentsWorks(t *testing.T) {
	long(t)
	if ranApart(t) {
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
	_, port := redistest.StartTLS(t, f, ca)
	followAll(t, adviceOnDeployments,
		"NODE="+node.Addr, "SENTINEL="+group.Sentinels[0].Addr, "PRIMARY="+group.Primary.Addr, "SECURE=127.0.0.1:"+port, "CA="+ca.File)
}

// With one server down, the park on another one keeps a majority from forming.
func TestAdviceOnALeftoverWorks(t *testing.T) {
	long(t)
	if ranApart(t) {
		return
	}
	servers := newQuorum(t)
	o := newOperator(t, "DMUTEX_BACKEND=redis://"+strings.Join(redistest.Addrs(servers), " redis://")+"?max_ttl=3s")
	o.do("dmutex acquire --for 1h a")
	if servers[0].Client().PTTL(t.Context(), "a").Val().Minutes() < 1 {
		t.Skip("not checked: a leftover, since the first node was too slow to get the park")
	}
	administer(t, servers[1], "DEL a")
	servers[2].Kill()
	advice{wrong: "dmutex run -n --patience 0 a -- job", says: `run (dmutex revoke .*) NAME`, right: "$1 a 2>/dev/null || test $$? = 69; dmutex run a -- job"}.follow(o, servers[0])
}

func followAll(t *testing.T, table map[string]advice, env ...string) {
	for name, a := range table {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := server(t)
			a.follow(newOperator(t, append([]string{"HOST=" + s.Addr, "DMUTEX_BACKEND=redis://" + s.Addr}, env...)...), s)
		})
	}
}

func (a advice) follow(o operator, s *redistest.Server) {
	t := o.t
	administer(t, s, a.prepare)
	_, said := o.try(a.wrong)
	says := regexp.MustCompile(a.says)
	match := says.FindStringSubmatchIndex(said)
	if match == nil || regexp.MustCompile(`Options\.|goredis|DeclareNew`).MatchString(said) {
		t.Fatalf("%s printed\n%s\nwant the advice %s, and no name from Go", a.wrong, said, a.says)
	}
	withRecipe := func(template string) string { return string(says.ExpandString(nil, template, said, match)) }
	administer(t, s, withRecipe(a.remedy))
	right := a.wrong
	if a.right != "" {
		right = withRecipe(a.right)
	}
	if out := o.do(right); says.MatchString(out) {
		t.Errorf("%s still gets the advice:\n%s", right, out)
	}
}
