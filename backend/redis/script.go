package redis

import (
	"embed"
	"strings"

	goredis "github.com/redis/go-redis/v9"
)

// Each script below names its file in the folder lua, and says what its replies mean. A script's first lines name its
// keys and arguments. It includes files of lua/lib, which take parameters or say which names they expect.
var (
	acquireScript = grantingScript(lua("acquire"), forms{
		2:  means(asProposed, timeField), // the script returns the time alone: see valuesOf
		1:  means(succeeded, tokenField, timeField, firstField),
		0:  means(lockTaken, tokenField, leftField, timeField),
		-1: means(ownerReleased, tokenField, timeField),
		-3: means(lockTaken, tokenField, leftField, timeField).byReaders(),
	})
	renewScript   = extendingScript(lua("renew"), doneIfOwned.with(2, means(lockParked)))
	releaseScript = primaryScript(lua("release"), releaseForms)
	waitScript    = primaryScript(lua("wait"), forms{
		1:  means(succeeded),
		0:  means(lockTaken, leftField),
		-4: means(lockTaken, leftField).byForeigner(),
	})

	// The hand-off queue of a single server.
	passScript = primaryScript(lua("pass"), releaseForms)
	joinScript = grantingScript(lua("join"), forms{
		1:  means(succeeded, tokenField, timeField),
		0:  means(lockTaken, leftField, positionField, joinedAtField, timeField),
		-4: means(lockTaken, leftField, positionField, joinedAtField, timeField).byForeigner(),
		-1: means(ownerReleased),
	})

	// A node of a guarded quorum, and its ticket queue. Each server process gets an acquire script with a hash of
	// its own: see guardedTexts. Readers use the same script.
	guardedScript = primaryScript(lua("guarded"), acquireScript.forms.with(-2, means(serverChanged)))
	reserveScript = primaryScript(lua("reserve"), releaseForms)
	enqueueScript = primaryScript(lua("enqueue"), forms{
		1:  means(succeeded),
		0:  means(lockTaken, leftField, positionField),
		-4: means(lockTaken, leftField, positionField).byForeigner(),
	})

	// The ticket queue without a guard: see protocol_hinted.go.
	clockScript = newScript(lua("clock"), forms{0: means(notOwned, timeField)})

	// Which inbox a release can notify: see wake_inbox.go.
	reachScript = newScript(lua("reach"), forms{0: means(notOwned, positionField)})

	// While a slot moves: see verb_renew.go.
	assertTokenScript = newScript(lua("assert_token"), forms{1: means(succeeded)})

	// Readers: see protocol_readers.go.
	readScript = grantingScript(lua("read"), forms{
		2:  means(succeeded),
		1:  means(succeeded, tokenField, timeField).byReaders(),
		0:  means(lockTaken, tokenField, leftField, positionField, joinedAtField, timeField),
		-1: means(ownerReleased, tokenField, timeField),
		-2: means(serverChanged),
		-3: means(lockTaken, tokenField, leftField, positionField, joinedAtField, timeField).byReaders(),
	})
	leaveScript          = primaryScript(lua("leave"), doneIfOwned)
	reopenScript         = newScript(lua("reopen"), forms{1: means(succeeded)})
	renewReaderScript    = extendingScript(lua("renew_reader"), doneIfOwned)
	renewApartScript     = newScript(lua("renew_reader_apart"), forms{1: means(succeeded), 0: means(notOwned)})
	describeReaderScript = primaryScript(lua("describe_reader"), doneIfOwned)

	// Many locks at once: see script_batch.go. The forms are those of one lock's answer.
	acquireManyScript = primaryScript(lua("acquire_many"), acquireScript.forms)
	guardedManyText   = primaryScript(lua("lib/guard", "acquire_many"), nil).text
	renewManyScript   = newScript(lua("renew_many"), renewScript.forms)
	releaseManyScript = newScript(lua("release_many"), forms{1: means(succeeded)})

	// Options.Quarantine: see failover_tenure.go.
	tenureAgeScript   = newScript(lua("tenure_age"), forms{0: means(notOwned, leftField)})
	tenureTouchScript = extendingScript(lua("tenure_touch"), forms{1: means(succeeded)})
	tenureProbeScript = newScript(lua("lib/tenure"), nil)

	// The optional verbs.
	parkScript     = extendingScript(lua("park"), doneIfOwned)
	describeScript = primaryScript(lua("describe"), doneIfOwned)
	inspectScript  = primaryScript(lua("inspect"), forms{
		0:  means(lockFree, positionField),
		-1: means(lockTaken, positionField, tokenField, leftField, textField),
		-2: means(lockRevoked, positionField, tokenField, leftField, textField, readersField),
		-3: means(lockParked, positionField, tokenField, leftField, textField),
		-4: means(lockTaken, positionField, tokenField, leftField, textField, readersField),
	})
	revokeScript = primaryScript(lua("revoke"), forms{
		0:  means(notOwned),
		-1: means(lockRevoked, leftField),
	})
	transferScript = grantingScript(lua("transfer"), forms{
		1: means(succeeded, tokenField),
		0: means(notOwned),
	})
)

// doneIfOwned are the replies of the scripts that act only on the caller's own lock.
var doneIfOwned = forms{1: means(succeeded), 0: means(lockFree), -1: means(lockTaken)}

// releaseForms are the replies of the scripts that release an exclusive lease.
var releaseForms = doneIfOwned.with(-3, means(lockTaken).byReaders())

// script is a script with the forms of its replies.
type script struct {
	text  string
	hash  any // a string, converted once and not for each command
	forms forms

	inTenure   *script // replaces this script with Options.Quarantine; nil if this script begins no hold
	replicated *script // replaces this script with Options.Replicas; nil if it needs no confirmation
}

func newScript(text string, f forms) script {
	return script{text: text, hash: goredis.NewScript(text).Hash(), forms: f}
}

// primaryScript makes a script that checks that the server is a primary before it returns a negative answer, since
// a replica may lag. See lua/lib/primary.lua.
func primaryScript(text string, f forms) script {
	return newScript(intoReply(text)+lua("lib/primary"), f)
}

// extendingScript is like primaryScript, for a script whose success gives the caller a new term. It adds the
// variant that replicas confirm.
func extendingScript(text string, f forms) script {
	s := primaryScript(text, f)
	s.replicated = new(newScript(intoReply(text)+lua("lib/confirm", "lib/primary"), f))
	return s
}

// intoReply returns Lua that runs a script, and keeps its result in the variable reply. A bare number
// ends the script: it is a grant of acquire.lua, which has written and so needs no further check.
func intoReply(text string) string {
	return "local reply = (function()\n" + text + "end)()\n" +
		"if type(reply) == 'number' then\n  return reply\nend\n"
}

// grantingScript is like primaryScript, for a script that can begin a hold. It adds the variant that checks
// the primary's tenure.
func grantingScript(text string, f forms) script {
	s := primaryScript(text, f)
	s.inTenure = new(extendingScript(lua("lib/tenure")+text, f))
	return s
}

//go:embed lua
var luaFiles embed.FS

// lua joins files of the folder lua, and the files that they include, since a script can't import another.
func lua(names ...string) (text string) {
	for _, name := range names {
		text += withIncludes(luaFile(name))
	}
	return text
}

// luaFile returns one file of the folder lua as it is written.
func luaFile(name string) string {
	text, err := luaFiles.ReadFile("lua/" + name + ".lua")
	if err != nil {
		panic(err) // a file name in this package is wrong
	}
	return string(text)
}

// withIncludes replaces each line "--#include NAME" by the text of that file. It runs at the start of every program
// that imports this package, for which a regular expression is too slow.
func withIncludes(text string) string {
	var whole strings.Builder
	whole.Grow(len(text))
	for line := range strings.Lines(text) {
		if name, found := strings.CutPrefix(strings.TrimSpace(line), "--#include "); found {
			line = lua(name) + "\n"
		}
		whole.WriteString(line)
	}
	return whole.String()
}
