//go:build unix

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// operatorShell runs scripts with sh in a temporary folder, as an operator would type them. PATH
// has only dmutex and the stubs, so a recipe can't start a real program.
type operatorShell struct {
	t   *testing.T
	dir string
	env []string
}

func newOperatorShell(t *testing.T, env ...string) operatorShell {
	dir := t.TempDir()
	o := operatorShell{t, dir, append([]string{"PATH=" + filepath.Dir(dmutexPath) + ":" + dir + "/bin", "GORACE=atexit_sleep_ms=0"}, env...)}
	o.createStub("bin/job")
	return o
}

// createStub creates a program that adds a line to the file "ran". The program fails unless its
// environment names a lock.
func (o operatorShell) createStub(path string) {
	o.t.Helper()
	path = filepath.Join(o.dir, path)
	const script = "#!/bin/sh\n[ \"$DMUTEX_NAME$DMUTEX_CREDENTIAL\" ] && echo >>ran\n"
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		o.t.Fatal(err)
	}
	// Let a shell write the file. If this process wrote it, another test's child could inherit the
	// open file, and then nobody could execute it.
	write := shellCommand(`printf %s "$1" >"$0" && chmod +x "$0"`)
	write.Args = append(write.Args, path, script)
	if out, err := write.CombinedOutput(); err != nil {
		o.t.Fatalf("%v: %s", err, out)
	}
}

// run runs a script up to its first failure, and returns its exit code and all that it has printed.
func (o operatorShell) run(script string) (code int, out string) {
	o.t.Helper()
	p := &process{Cmd: shellCommand("set -e\n" + script), t: o.t}
	p.Dir, p.Env = o.dir, o.env
	p.mustStart()
	return p.awaitExitCode(), p.stderr.String() + p.stdout.String()
}

// mustRun runs a script that has to succeed without a complaint of dmutex, and returns what it has
// printed.
func (o operatorShell) mustRun(script string) string {
	o.t.Helper()
	code, out := o.run(script)
	if code != 0 || strings.Contains(out, "dmutex: ") {
		o.t.Fatalf("exit code %d of\n%s\nwhich printed\n%s", code, script, out)
	}
	return out
}

// recipeKinds lists the kinds of instructions ("recipes") in the help text. Each has a pattern that
// finds the recipes, and a function that turns one into a runnable script.
var recipeKinds = []struct {
	name    string
	pattern string // a regular expression whose group captures the recipe
	// atLeast is the minimum number of matches. Without it, a change to the help's layout could
	// make pattern miss recipes while the test still passes.
	atLeast int
	script  func(o operatorShell, recipe string) string

	needsEmptyServer bool // the script runs dmutex declare-new
}{
	{name: "example", pattern: `\n\n( {6}(?:[\d*/, -]+ \S*/|\w+=\$\()?dmutex .*(?:\n {6}.*)*)`, atLeast: 7, script: scriptOfExample},
	{name: "usage", pattern: `USAGE:\n +(dmutex [a-z].*)`, atLeast: 11, script: scriptOfUsage},
	{name: "reference", pattern: `see\s+(dmutex\s+[a-z\s-]+)\.`, atLeast: 2, script: func(_ operatorShell, command string) string {
		return strings.Join(strings.Fields(command), " ")
	}},
	{name: "query", pattern: `\s(\?\w+=\S*\w)`, atLeast: 1, needsEmptyServer: true, script: func(_ operatorShell, query string) string {
		return fmt.Sprintf("DMUTEX_BACKEND=$DMUTEX_BACKEND'%s'\n"+
			"dmutex declare-new; dmutex run a -- job; dmutex acquire --for 1h b; dmutex doctor", query)
	}},
	{name: "times", pattern: `TIME\s+is\s+written\s+like\s+((?s).*?)\.\n`, atLeast: 1, script: func(_ operatorShell, list string) string {
		times := regexp.MustCompile(`\d[\w.]*`).FindAllString(list, -1)
		return "for time in " + strings.Join(times, " ") + "; do dmutex acquire --for 1h -w $time a$time; done"
	}},
	{name: "line of a config file", pattern: `((?:export\s+)?\w+\s*=\s*)URL`, atLeast: 2, script: func(_ operatorShell, start string) string {
		return `umask 077; echo "` + strings.Join(strings.Fields(start), " ") + `$DMUTEX_BACKEND # ours" >conf; dmutex run --config conf a -- job`
	}},
	{name: "names in a config file", pattern: `NAME\s+=\s+VALUE,\s+with\s+the\s+names\s+((?s).*?)\.`, atLeast: 1, script: scriptOfSettings},
}

// The test extracts the examples from the help text, so it covers new examples automatically.
func TestExamplesInTheHelpTextWork(t *testing.T) {
	skipIfShort(t)
	if ranInSubprocess(t) {
		return
	}
	redistest.NeedsControl(t, redistest.Flavours()[0])
	help := newOperatorShell(t).mustRun("dmutex help")
	_, commands, _ := strings.Cut(help, "COMMANDS:\n")
	commands, _, _ = strings.Cut(commands, "\n\n")
	for line := range strings.Lines(commands) {
		help += newOperatorShell(t).mustRun("dmutex help " + strings.Fields(line)[0])
	}
	for _, kind := range recipeKinds {
		var recipes []string
		for _, match := range regexp.MustCompile(kind.pattern).FindAllStringSubmatch(help, -1) {
			if !slices.Contains(recipes, match[1]) {
				recipes = append(recipes, match[1])
			}
		}
		if len(recipes) < kind.atLeast {
			t.Errorf("got %q, want at least %d of the kind %q", recipes, kind.atLeast, kind.name)
		}
		for _, recipe := range recipes {
			t.Run(kind.name, func(t *testing.T) {
				t.Parallel()
				s := redistest.Start(t, redistest.Flavours()[0], 1)[0]
				if !kind.needsEmptyServer {
					s.DeclareNew()
				}
				o := newOperatorShell(t, "DMUTEX_BACKEND=redis://"+s.Addr)
				o.mustRun(kind.script(o, recipe))
			})
		}
	}
}

var (
	cronSchedule      = regexp.MustCompile(`^ *([\d*/,-]+ +){5}`)
	absolutePath      = regexp.MustCompile(`(^|[ >])/`)
	exampleJobPattern = regexp.MustCompile(`-- (\S+)|(\./\S+)`)
)

// scriptOfExample turns an example from the help into a script. It replaces each job with a stub,
// and the script fails unless all the stubs have run.
func scriptOfExample(o operatorShell, example string) string {
	script := cronSchedule.ReplaceAllString(example, "")
	script = regexp.MustCompile(`\S*/dmutex `).ReplaceAllString(script, "dmutex ")
	script = absolutePath.ReplaceAllString(script, "$1./")
	jobs := exampleJobPattern.FindAllStringSubmatch(script, -1)
	for _, job := range jobs {
		path := job[1] + job[2]
		if !strings.Contains(path, "/") {
			path = "bin/" + path
		}
		o.createStub(path)
	}
	return fmt.Sprintf(": >ran\n%s\nn=0; while read -r line; do n=$((n+1)); done <ran; [ $n = %d ]", script, len(jobs))
}

// scriptOfUsage turns a usage line into a script, by dropping the optional parts and filling in the
// placeholders.
func scriptOfUsage(_ operatorShell, usage string) string {
	script := regexp.MustCompile(` \[.*?\]|\.\.\.`).ReplaceAllString(usage, "")
	script = strings.NewReplacer("NAME", "a", "COMMAND", "job", "TIME", "30m").Replace(script)
	// Redirect output into the test's folder.
	script = regexp.MustCompile(`>\S*/`).ReplaceAllString(script, ">")
	switch strings.Fields(script)[1] {
	case "release":
		return "dmutex acquire --for 1h a | " + script
	case "watch":
		return script + " | read -r line"
	}
	return script
}

// scriptOfSettings returns a script that runs jobs with config files which together use every
// setting in names. It starts a server that requires a client certificate and a password.
func scriptOfSettings(o operatorShell, names string) (script string) {
	ca := redistest.NewCA(o.t)
	s, port := redistest.StartTLS(o.t, redistest.Flavours()[0], ca, "--tls-auth-clients", "yes")
	s.DeclareNew()
	mustSendCommands(o.t, s, "ACL SETUSER app on >secret ~* &* +@all")
	files := s.Client().ConfigGet(o.t.Context(), "tls-*-file").Val()
	certificates := fmt.Sprintf("backend = rediss://app@127.0.0.1:%s\ncacert = %s\ncert = %s\nkey = %s\n",
		port, ca.File, files["tls-cert-file"], files["tls-key-file"])
	configs := []string{
		certificates + "password = \"secret\"",
		certificates + "password-file = password\nmove-to = $DMUTEX_BACKEND",
	}
	for _, name := range regexp.MustCompile(`[\w-]+`).FindAllString(names, -1) {
		if name != "and" && !strings.Contains("\n"+strings.Join(configs, "\n"), "\n"+name+" = ") {
			o.t.Errorf("no config file of this test has the setting %s", name)
		}
	}
	script = "umask 077; echo secret >password\n"
	for _, config := range configs {
		script += "echo \"" + strings.ReplaceAll(config, `"`, `\"`) + "\" >conf; dmutex run --config conf a -- job\n"
	}
	return script
}

// mustSendCommands sends each line to a server as a command.
func mustSendCommands(t *testing.T, s *redistest.Server, commands string) {
	t.Helper()
	for command := range strings.Lines(commands) {
		var args []any
		for word := range strings.FieldsSeq(command) {
			args = append(args, word)
		}
		if err := s.Client().Do(t.Context(), args...).Err(); err != nil {
			t.Fatalf("%s: %v", command, err)
		}
	}
}
