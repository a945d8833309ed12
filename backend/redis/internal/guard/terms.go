package guard

import (
	_ "embed"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/redisclient"
)

var (
	//go:embed lua/observe.lua
	observeLua string
	//go:embed lua/terms.lua
	termsLua string
	//go:embed lua/check.lua
	checkLua string
	//go:embed lua/floor.lua
	floorLua string
	//go:embed lua/ledger.lua
	ledgerLua string
	//go:embed lua/survey.lua
	surveyLua string
)

var (
	checkText  = strings.NewReplacer("--#observe", observeLua, "--#floor", floorLua).Replace(checkLua)
	surveyText = strings.Replace(surveyLua, "--#observe", observeLua, 1)
	surveyHash = redisclient.NewScript(surveyText).Hash()
)

// Purpose says what a script does to its lock, and so how the guard treats it.
type Purpose int

const (
	Grant    Purpose = iota + 1 // it can begin a hold, so it does not run during a pause
	Extend                      // it lengthens a hold, which is allowed during a pause
	HandOver                    // it ends a hold, and may pass the lock on. It always runs
	Release                     // it ends a hold, and is guarded only for the ledger's sake
)

func (p Purpose) releases() bool { return p == HandOver || p == Release }

// purposeNames are the purposes as lua/ledger.lua knows them.
var purposeNames = [...]string{Grant: "grant", Extend: "extend", HandOver: "release", Release: "release"}

// Wrap returns the guarded variant of a script, which has to be sent with Terms. A script that hands
// a lock over calls ARGV.refusal, if that exists, to find out whether the waiter may trust its grant.
func Wrap(script string, p Purpose) string {
	guard := checkText + "if refused then\n  return refused\nend\n"
	if p.releases() {
		guard = "function ARGV.refusal()\n" + checkText + "return refused\nend\nif ledgerKey then\n  ARGV.refusal() -- finds the ledger\nend\n"
	}
	return termsLua + guard + "local purpose = '" + purposeNames[p] +
		"'\nlocal function script()\n" + script + "end\n" + ledgerLua
}

// WithFloor puts Lua before a script that draws tokens without a Guard. It sets the variable hasFloor
// if the server keeps a floor, as lua/floor.lua describes.
func WithFloor(script string) string {
	name := strings.Replace(keyPrefix, "\x00", `\0`, 1) + "floor"
	return "local recordKey, floorKey, checkedKey, ledgerKey = '" + name + "'\n" + observeLua + floorLua +
		"local hasFloor = (locate(1) or {})[1] and noteClock(recordKey)\n" + script
}

// Terms are the keys and arguments that a guarded script gets after its own. They don't change.
// Nil stands for none.
type Terms struct {
	keys, args []any

	// mayUndeclare says that the guard's keys are declared, and could be left out if the server refuses them.
	mayUndeclare bool

	basis       termsBasis
	pause       pause     // as of the time at which the server was identified
	pausedUntil time.Time // the end of that pause
	distrusting *Terms    // the same terms, but with a record that no server has
	rechecking  *Terms    // the same terms, but no cached check will do
}

type termsBasis struct {
	process     *process // nil if the server is not identified
	ttl         time.Duration
	keepsLedger bool
}

// Parts returns the keys and arguments. recheck rules out a cached check. It is for a server that may
// lack the script, and so may have restarted from a snapshot that has such a check.
func (t *Terms) Parts(recheck bool) (keys, args []any) {
	switch {
	case t == nil:
		return nil, nil
	case recheck:
		return t.keys, t.rechecking.args
	}
	return t.keys, t.args
}

// check describes what lua/check.lua has to check.
type check struct {
	keys         keyNames
	declared     bool   // the keys go into KEYS
	mayUndeclare bool   // see Terms
	usesCache    bool   // a passed check stands for a moment
	accepted     string // the stamp of the record that the client has judged; empty if there is none
	rules        string // each rule of lua/terms.lua but "declared", after a space
}

func (c *check) addRule(rule string, applies bool) {
	if applies {
		c.rules += " " + rule
	}
}

// terms returns the terms for the check, with their variants.
func (c check) terms(b termsBasis) *Terms {
	c.addRule("declared", c.declared)
	build := func(accepted, rules string) *Terms {
		names := []any{c.keys.record, c.keys.floor}
		if c.usesCache {
			names = append(names, strings.Replace(c.keys.checked, ":checked:", ":checked:"+accepted, 1))
		}
		if b.keepsLedger {
			names = append(names, c.keys.ledger)
		}
		t := &Terms{basis: b, mayUndeclare: c.mayUndeclare, args: []any{accepted, strconv.Itoa(len(names)) + rules}}
		t.rechecking = t
		if c.declared {
			t.keys = names
		} else {
			t.args = append(names, t.args...)
		}
		return t
	}
	t := build(c.accepted, c.rules)
	t.rechecking = build(c.accepted, c.rules+" recheck")
	t.distrusting = build(unknownID, c.rules)
	t.distrusting.rechecking = build(unknownID, c.rules+" recheck")
	return t
}

// stampOf returns a short name for the text of a record, as the function in lua/observe.lua does.
func stampOf(record string) string { return redisclient.NewScript(record).Hash()[:16] }

// IsMismatch reports whether err says that a guarded script did not run under the terms t, so that
// the client has to identify the server.
func IsMismatch(err error, t *Terms) bool {
	if err == nil || t == nil {
		return false
	}
	mayWorkUndeclared := t.mayUndeclare && refusesKeys(err)
	return goredis.HasErrorPrefix(err, "UNCHECKED ") || mayWorkUndeclared
}

// refusesKeys reports whether a server has refused a whole script because of a key that it declares.
func refusesKeys(err error) bool {
	deniedKey := goredis.HasErrorPrefix(err, "NOPERM") && strings.Contains(err.Error(), "to access")
	return deniedKey || goredis.HasErrorPrefix(err, "CROSSSLOT")
}
