package redis

// This file explains the errors of a server that denies a command or a key. Servers word them in
// many ways, and most name neither the command nor the key.

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis/internal/scripted"
)

var (
	deniedKeyPattern     = regexp.MustCompile(`(?i)no permissions to access (a key|one of the keys|the '.*' key)|can't access at least one of the keys`)
	deniedToUserPattern  = regexp.MustCompile(`no permissions to run the '([^']+)' command|can't run this command or subcommand`)
	deniedToAllPattern   = regexp.MustCompile(`command is not allowed from script|Unknown (\w+ )?command called from script`)
	deniedScriptsPattern = regexp.MustCompile("(?i)^(NOPERM .* run the|ERR unknown command|ERR command is not available:) ['`](eval|evalsha)['`]")

	failedLinePattern    = regexp.MustCompile(`user_script:(\d+)`)
	calledCommandPattern = regexp.MustCompile(`\bcall\('([A-Z]+)'`)
)

// scriptedRights and plainRights list all the commands that a lock needs, with scripts and with
// Options.Plain. Advice gives the whole list, because a server names only the first command that it
// denies. Allowing just that command would only lead to the next error.
const (
	scriptedRights = "+eval +evalsha +get +set +del +pttl +pexpire +time +zscore +zadd +zremrangebyscore +zpopmin +zrange +zrank +zrem"
	plainRights    = "+get +set +del +pttl +pexpire +watch +unwatch +multi +exec"
)

// prefixRemedy and plainRemedy are the alternatives to granting a right. They say "in Go" because
// the dmutex command prints them too, but offers neither backend.Prefix nor Options.Plain.
const (
	prefixRemedy = "begin the lock's name with the user's prefix (in Go, with backend.Prefix)"
	plainRemedy  = "do without scripts and side keys (in Go, with Options.Plain), for which the user needs " + plainRights
)

// plainCommands are the commands that both the scripts and Options.Plain need.
var plainCommands = []string{"get", "set", "del", "pttl", "pexpire"}

func replyText(err error) string {
	if refusal, ok := errors.AsType[goredis.Error](err); ok {
		return refusal.Error()
	}
	return ""
}

// isDeniedInScript reports whether a script has failed since it may not call one of its commands.
func isDeniedInScript(err error) bool {
	text := replyText(err)
	// Exclude NOPERM, which means that the server denied the script as a whole, not a command in
	// it.
	byRights := deniedToUserPattern.MatchString(text) && !strings.HasPrefix(text, "NOPERM")
	return byRights || deniedToAllPattern.MatchString(text)
}

// canSuggestPlain reports whether this backend could avoid a denial by switching to Options.Plain.
func (b *Backend) canSuggestPlain() bool { return b.scripted != nil && !b.isStrict() }

// explainDenied adds advice to err if the server has denied access to a key, to scripts in general,
// or to a command.
func (b *Backend) explainDenied(err error) error {
	if refusal, ok := errors.AsType[scripted.ScriptError](err); ok {
		err = explainDeniedInScript(err, refusal.Text, b.canSuggestPlain())
	}
	text := replyText(err)
	switch {
	case deniedKeyPattern.MatchString(text) && b.scripted == nil:
		return fmt.Errorf("the user may not use the lock's key: allow that key, or %s: %w", prefixRemedy, err)
	case deniedKeyPattern.MatchString(text):
		return explainDeniedKeys(err, b.canSuggestPlain())
	case deniedScriptsPattern.MatchString(text):
		var remedies []string
		if strings.HasPrefix(text, "NOPERM") {
			remedies = append(remedies, "allow "+scriptedRights)
		}
		if b.canSuggestPlain() {
			remedies = append(remedies, plainRemedy)
		}
		return fmt.Errorf("the server does not run scripts: %s: %w", joinRemedies(remedies), err)
	}
	return explainDeniedCommand(err)
}

// explainDeniedCommand adds the missing ACL rights to err, if err says that the server denied a
// command that was sent outside a script.
func explainDeniedCommand(err error) error {
	text := replyText(err)
	commands := deniedCommands(text, "")
	if !strings.HasPrefix(text, "NOPERM") || len(commands) == 0 {
		return err
	}
	rights := "+" + commands[0]
	if slices.Contains(strings.Fields(plainRights), rights) {
		rights = plainRights
	}
	return fmt.Errorf("the user may not run the command %s: allow %s: %w", strings.ToUpper(commands[0]), rights, err)
}

// explainDeniedKeys adds advice to err if the server has denied access to a lock's key or to a side
// key. The advice covers both, since the server does not say which key it denied.
func explainDeniedKeys(err error, suggestPlain bool) error {
	// Leave other errors alone, and also an error that names the key pattern already.
	if !deniedKeyPattern.MatchString(replyText(err)) || strings.Contains(err.Error(), "~distmutex:1:") {
		return err
	}
	remedies := []string{"allow ~distmutex:1:* (doc/security.md has a narrower pattern)", prefixRemedy}
	if suggestPlain {
		remedies = append(remedies, plainRemedy)
	}
	return fmt.Errorf("the user may not use the lock's key or its side keys, which begin with \"distmutex:1:\": %s: %w", joinRemedies(remedies), err)
}

// explainDeniedInScript adds advice to err if the server has denied a command that a script called.
// The advice names the command and the remedies.
func explainDeniedInScript(err error, script string, suggestPlain bool) error {
	if !isDeniedInScript(err) {
		return err
	}
	text := replyText(err)
	commands := deniedCommands(text, script)
	name, rights := "one of their commands", "the commands that doc/security.md lists"
	if len(commands) > 0 {
		name = strings.ReplaceAll(strings.ToUpper(strings.Join(commands, " ")), " ", " or ")
		rights = "+" + strings.Join(commands, " +")
	}
	var remedies []string
	if deniedToUserPattern.MatchString(text) {
		remedies = append(remedies, "allow "+rights)
	}
	plainNeedsIt := slices.ContainsFunc(commands, func(c string) bool { return slices.Contains(plainCommands, c) })
	if suggestPlain && !plainNeedsIt {
		remedies = append(remedies, plainRemedy)
	}
	return fmt.Errorf("the server does not let scripts call %s: %s: %w", name, joinRemedies(remedies), err)
}

// deniedCommands returns the command that a denial names, in lower case. If the denial names only a
// line of the script, it returns the commands in that line.
func deniedCommands(denial, script string) (commands []string) {
	if m := deniedToUserPattern.FindStringSubmatch(denial); m != nil && m[1] != "" {
		return m[1:]
	}
	m := failedLinePattern.FindStringSubmatch(denial)
	if m == nil {
		return nil
	}
	lines := strings.Split(script, "\n")
	number, _ := strconv.Atoi(m[1])
	if number < 1 || number > len(lines) {
		return nil
	}
	for _, call := range calledCommandPattern.FindAllStringSubmatch(lines[number-1], -1) {
		commands = append(commands, strings.ToLower(call[1]))
	}
	slices.Sort(commands)
	return slices.Compact(commands)
}

func joinRemedies(remedies []string) string {
	return cmp.Or(strings.Join(remedies, ", or "), "use another server")
}
