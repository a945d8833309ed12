package redis_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/backend/redis/internal/guard"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// BenchmarkRenewals reports what a server spends on each renewal of a session with 10,000 holds.
// An iteration lasts until about all holds were renewed, which takes ten seconds: use -benchtime 1x.
func BenchmarkRenewals(b *testing.B) {
	for _, f := range redistest.Flavours() {
		b.Run(string(f)+"/together", func(b *testing.B) { benchmarkRenewals(b, f, false) })
		b.Run(string(f)+"/spread", func(b *testing.B) { benchmarkRenewals(b, f, true) })
	}
}

func benchmarkRenewals(b *testing.B, f redistest.Flavour, spread bool) {
	const holds, period = 10_000, 9400 * time.Millisecond // the mean time between renewals of a 30 s term
	redistest.NeedsReal(b, f)
	server, ctx := redistest.Start(b, f, 1)[0], b.Context()
	session, err := mutex.NewSession(silent(b, server.Client(), redis.Options{Unsharded: true}), &mutex.Options{TTL: 30 * time.Second})
	if err != nil {
		b.Fatal(err)
	}
	defer session.Close(ctx)
	keys := make([]string, holds)
	for i := range keys {
		keys[i] = fmt.Sprint("hold-", i)
	}
	if spread {
		start := time.Now()
		for i := 0; i < holds && err == nil; i++ {
			time.Sleep(time.Until(start.Add(period * time.Duration(i) / holds)))
			_, err = session.Mutex(keys[i]).Hold(ctx)
		}
	} else {
		_, err = session.All(keys...).Hold(ctx)
		time.Sleep(period / 2)
	}
	if err != nil {
		b.Fatal(err)
	}

	admin := server.Client()
	read := func() (cpu, scriptTime, scripts, commands, renewals float64) {
		info := guard.Info(admin.Info(ctx, "all").Val())
		number := func(text string) float64 {
			n, _ := strconv.ParseFloat(text, 64) // a command that has not run has no field
			return n
		}
		stat := func(command, name string) float64 {
			_, rest, _ := strings.Cut(info.Field("cmdstat_"+command), name+"=")
			value, _, _ := strings.Cut(rest, ",")
			return number(value)
		}
		return 1e6 * (number(info.Field("used_cpu_sys")) + number(info.Field("used_cpu_user"))),
			stat("eval", "usec") + stat("evalsha", "usec"), stat("eval", "calls") + stat("evalsha", "calls"),
			number(info.Field("total_commands_processed")), stat("pexpire", "calls") / 2 // the lock and its counter
	}
	admin.ConfigResetStat(ctx)
	before, _, _, _, _ := read()
	for b.Loop() {
		time.Sleep(period)
	}
	cpu, scriptTime, scripts, commands, renewals := read()
	b.ReportMetric(renewals, "renewals")
	b.ReportMetric((cpu-before)/renewals, "server-µs/renewal")
	b.ReportMetric(scriptTime/renewals, "script-µs/renewal")
	b.ReportMetric(scripts/renewals, "scripts/renewal")
	b.ReportMetric(commands/renewals, "commands/renewal")
}
