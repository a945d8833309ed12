package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// unlistedUID is the ID of a user who is not in /etc/passwd.
const unlistedUID = 54321

func asUnlistedUser(capabilities ...uintptr) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: unlistedUID, Gid: unlistedUID}, AmbientCaps: capabilities}
}

// publicFolder returns a folder that all users can enter, with a copy of dmutex in it.
func publicFolder(t *testing.T) string {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("not checked: dmutex as another user, which only root can become")
	}
	dir, err := os.MkdirTemp("", "dmutex")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if out, err := shellCommand("cp " + dmutexPath + " " + dir + " && chmod -R 755 " + dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return dir
}

func startAsUnlistedUser(t *testing.T, dir string, env []string, args ...string) *process {
	t.Helper()
	p := &process{Cmd: exec.Command(dir+"/dmutex", args...), t: t}
	p.SysProcAttr = asUnlistedUser()
	p.Env, p.Dir = append(env, "PATH=/usr/bin:/bin"), dir
	p.mustStart()
	return p
}

// As with sudo, the job switches to a user whom dmutex may not signal. dmutex must report that it
// could not stop the job.
func TestJobOfAnotherUserIsNeverSaidToBeStopped(t *testing.T) {
	skipIfShort(t)
	if ranInSubprocess(t) {
		return
	}
	dir, s := publicFolder(t), startRedis(t)
	setpriv, err := exec.LookPath("setpriv")
	if err != nil {
		t.Skip("not checked: a job that changes its user, for want of setpriv")
	}
	const capSetuid = 7
	file := filepath.Join(dir, "out", "pid")
	if err := os.Mkdir(filepath.Dir(file), 0o777); err != nil || os.Chmod(filepath.Dir(file), 0o777) != nil {
		t.Fatal(err)
	}
	p := &process{t: t}
	p.Cmd = exec.Command(dir+"/dmutex", runArgs(backendFlags(s), "--ttl", "2s", "a", "--", setpriv, "--reuid", itoa(unlistedUID+1), "sh", "-c", "echo $$ >"+file+"; exec sleep 600")...)
	p.Env, p.SysProcAttr = []string{"PATH=/usr/bin:/bin"}, asUnlistedUser(capSetuid)
	p.mustStart()
	pid := awaitFile(t, file)
	defer signalPID(pid, syscall.SIGKILL)
	s.Wipe()
	await(t, "warning", func() bool { return strings.Contains(p.stderr.String(), "can't stop process "+pid) })
	signalPID(pid, syscall.SIGKILL)
	p.wantExit(76, "could not be stopped, and may have run without the lock")
	if strings.Contains(p.stderr.String(), "was stopped") {
		t.Errorf("it said %q", &p.stderr)
	}
}

func mustRunScript(t *testing.T, script string) {
	t.Helper()
	if out, err := shellCommand(script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

func TestUsersShareAFolder(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	dir := publicFolder(t)
	for name, setup := range map[string]string{"sticky": "chmod 1777", "group": "chmod 770"} {
		folder := dir + "/" + name
		mustRunScript(t, "mkdir "+folder+" && chgrp "+itoa(unlistedUID)+" "+folder+" && "+setup+" "+folder)
		mustRunScript(t, "umask 077; "+dmutexPath+" run --backend file://"+folder+" a -- true")
		startAsUnlistedUser(t, dir, nil, "run", "--backend", "file://"+folder, "a", "--", "true").wantExit(0, "")

		mustRunScript(t, "chmod 644 "+folder+"/*")
		startAsUnlistedUser(t, dir, nil, "run", "--backend", "file://"+folder, "a", "--", "true").wantExit(69, "use chmod")
		startAsUnlistedUser(t, dir, nil, "status", "--backend", "file://"+folder, "a").wantExit(0, "")
	}
}

func TestUserNotInPasswdReadsConfigFromHOME(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	dir := publicFolder(t)
	mustRunScript(t, "cd "+dir+" && mkdir .config && echo backend = file://$PWD/locks >.config/dmutex.conf && chown -R "+itoa(unlistedUID)+" .")
	startAsUnlistedUser(t, dir, []string{"HOME=" + dir}, "run", "a", "--", "true").wantExit(0, "")
	if _, err := os.Stat(dir + "/locks"); err != nil {
		t.Error(err)
	}
	p := startAsUnlistedUser(t, dir, nil, "status", "a")
	if p.awaitExitCode(); !strings.Contains(p.stderr.String(), "can't look for ~/.config/dmutex.conf") {
		t.Errorf("without a home folder it said %q", &p.stderr)
	}
	mustRunScript(t, "ln -sf missing "+dir+"/.config/dmutex.conf")
	startAsUnlistedUser(t, dir, []string{"HOME=" + dir}, "run", "a", "--", "true").wantExit(64, ".config/dmutex.conf: no such file")
}

func TestWorldReadablePasswordIsAllowedOnAReadOnlyMount(t *testing.T) {
	t.Parallel()
	config := writeConfig(t, "backend = file://"+t.TempDir()+"\npassword = secret\n", 0o644)
	mounted := func(command string) ([]byte, error) {
		return exec.Command("unshare", "--user", "--map-root-user", "--mount", "sh", "-c",
			"mount --bind -o ro "+config+" "+config+" && "+command).CombinedOutput()
	}
	if out, err := mounted("true"); err != nil {
		t.Skipf("not checked: a read-only mount, since unshare says %v: %s", err, out)
	}
	startDmutex(t, "run", "--config", config, "a", "--", "true").wantExit(64, "everybody can read it")
	if out, err := mounted(dmutexPath + " run --config " + config + " a -- true"); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
