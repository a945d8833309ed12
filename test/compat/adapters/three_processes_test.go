//go:build unix

package adapters_test

import (
	"errors"
	"fmt"
	"io"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/go-co-op/gocron/v2"
	"github.com/golang-migrate/migrate/v4"
	"github.com/google/uuid"
	"github.com/pressly/goose/v3"
	"github.com/robfig/cron/v3"

	"github.com/distmutex/distmutex/adapters/certmagiclock"
	"github.com/distmutex/distmutex/adapters/cronlock"
	"github.com/distmutex/distmutex/adapters/gocronlock"
	"github.com/distmutex/distmutex/adapters/gooselock"
)

// work is the job that a host does under the lock. It takes long enough for the other hosts to
// begin it too, if the lock does not keep them out.
func (h host) work() {
	h.appendToList("runs", h.number)
	time.Sleep(200 * time.Millisecond)
}

// wantOneRunPerTick checks that the job runs once for each tick. The job lasts until all hosts have
// tried to lock, so the speed of the machine does not matter.
func (h host) wantOneRunPerTick(tick func(job func())) {
	for n := 1; n <= 3; n++ {
		tried := sync.OnceFunc(func() { h.awaitBarrier(fmt.Sprint("tried", n)) })
		tick(func() {
			h.appendToList("runs", h.number)
			tried()
			time.Sleep(jobOptions.MinHold) // so that Unlock frees the key at once
		})
		tried()
		h.wantListLength("runs", n)
		h.awaitBarrier(fmt.Sprint("unlocked", n))
	}
}

func TestGocronInThreeProcesses(t *testing.T) {
	onThreeHosts(t, func(h host) {
		h.wantOneRunPerTick(func(job func()) {
			s, err := gocron.NewScheduler(gocron.WithDistributedLocker(gocronlock.NewLocker[gocron.Lock](h.locks).With(jobOptions)))
			if err != nil {
				t.Fatal(err)
			}
			defer s.Shutdown()
			over := make(chan struct{})
			_, err = s.NewJob(gocron.OneTimeJob(gocron.OneTimeJobStartImmediately()), gocron.NewTask(job), gocron.WithName("report"),
				gocron.WithEventListeners(
					gocron.AfterJobRuns(func(uuid.UUID, string) { close(over) }),
					gocron.AfterLockError(func(uuid.UUID, string, error) { close(over) })))
			if err != nil {
				t.Fatal(err)
			}
			s.Start()
			<-over
		})
	})
}

func TestCronInThreeProcesses(t *testing.T) {
	onThreeHosts(t, func(h host) {
		single := cronlock.Wrapper[cron.Job](t.Context(), jobMutex(h.locks), cron.DefaultLogger)
		h.wantOneRunPerTick(func(job func()) {
			c, over := cron.New(), make(chan struct{})
			defer c.Stop()
			c.Schedule(cron.Every(time.Second), cron.FuncJob(sync.OnceFunc(func() {
				single(cron.FuncJob(job)).Run()
				close(over)
			})))
			c.Start()
			<-over
		})
	})
}

func TestCertmagicInThreeProcesses(t *testing.T) {
	onThreeHosts(t, func(h host) {
		s := certStorage{certmagiclock.New(h.locks), sharedStorage{&certmagic.FileStorage{Path: h.dir}}}
		if err := manageCert(t.Context(), s, &fakeIssuer{h.work}); err != nil {
			t.Error(err)
		}
		h.wantListLength("runs", 1)
	})
}

// versions returns the migrations that the hosts have recorded as done.
func (h host) versions() (all []int64) {
	for _, word := range h.readList("versions") {
		v, err := strconv.ParseInt(word, 10, 64)
		if err != nil {
			h.t.Error(err)
		}
		all = append(all, v)
	}
	return all
}

// sharedMigrateDB is a fake database for golang-migrate that keeps its state in the hosts' shared
// folder.
type sharedMigrateDB struct {
	*migrateDB
	h host
}

func (s sharedMigrateDB) Run(migration io.Reader) error {
	s.h.work()
	return s.migrateDB.Run(migration)
}

func (s sharedMigrateDB) Version() (int, bool, error) {
	all := append([]int64{-1}, s.h.versions()...)
	return int(all[len(all)-1]), false, nil
}

func (s sharedMigrateDB) SetVersion(version int, dirty bool) error {
	if !dirty {
		s.h.appendToList("versions", version)
	}
	return nil
}

func TestMigrateInThreeProcesses(t *testing.T) {
	onThreeHosts(t, func(h host) {
		m, err := newMigrate(sharedMigrateDB{&migrateDB{}, h}, h.locks.Mutex("migrations"))
		if err == nil {
			err = m.Up()
		}
		if err != nil && !errors.Is(err, migrate.ErrNoChange) {
			t.Error(err)
		}
		h.wantListLength("runs", len(migrateFiles))
	})
}

func TestGooseInThreeProcesses(t *testing.T) {
	onThreeHosts(t, func(h host) {
		db := &gooseDB{duringMigration: h.work, readVersions: h.versions, insertVersion: func(v int64) error { h.appendToList("versions", v); return nil }}
		if _, err := newGooseProvider(t, db, goose.WithLocker(gooselock.New(h.locks.Mutex("migrations")))).Up(t.Context()); err != nil {
			t.Error(err)
		}
		h.wantListLength("runs", len(gooseFiles))
	})
}

func TestTusdInThreeProcesses(t *testing.T) {
	onThreeHosts(t, func(h host) {
		h.appendToList("servers", startTusd(t, h.dir, h.locks, time.Minute))
		h.awaitBarrier("listening")
		if h.number == "0" {
			checkResumeOnServers(t, h.readList("servers"))
		}
	})
}
