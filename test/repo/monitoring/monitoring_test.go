package monitoring

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/mutex"
)

const (
	rulesFile     = "../../../telemetry/deploy/alerts.yaml"
	dashboardFile = "../../../telemetry/deploy/dashboard.json"
)

// situation is an event that happens to one program. The event must fire the listed alerts and no
// others.
type situation struct {
	name    string
	alerts  []string
	trigger func(*program)
}

// situations lists the events that are simulated for a program that runs a job each minute.
var situations = []situation{
	{"a leader, a standby, and tries that are refused", nil, func(p *program) {
		p.every(20*time.Second, func() { _ = p.Mutex("leader").TryLock(p.ctx) })
		p.goroutines.Go(func() { p.runJob(p.Mutex("leader"), time.Hour) })
		p.runJob(p.Mutex("leader"), time.Hour)
	}},
	{"a node restarts", nil, func(p *program) { p.outage(2*time.Minute, p.nodes[0]) }},
	{"a node stays down", []string{"DistmutexNodeAside"}, func(p *program) { p.outage(time.Hour, p.nodes[0]) }},
	{"the store is away for most of a term", []string{"DistmutexLockNearlyLost"}, func(p *program) {
		outageUnderLock(p, 6*time.Second)
	}},
	{"the store is away for longer than a term", []string{"DistmutexLockLost"}, func(p *program) {
		outageUnderLock(p, 15*time.Second)
	}},
	{"the store stays away", []string{"DistmutexNodeAside", "DistmutexStoreFails", "DistmutexStoreUnavailable"}, func(p *program) { p.outage(time.Hour, p.nodes...) }},
	{"a job hangs", []string{"DistmutexHolderHangs"}, func(p *program) {
		p.runJob(p.Mutex("job").With(mutex.LockOptions{MaxHold: time.Minute}), time.Hour)
	}},
	{"deadlines pass before the calls", nil, func(p *program) { p.every(10*time.Second, p.lockAfterDeadline) }},
	{"a lock is stuck", []string{"DistmutexWaitersPileUp"}, func(p *program) { p.runJob(p.Mutex("usual"), time.Hour) }},
}

// nightlySituations are events in a program that has taken no lock before, like a nightly job. Its
// metrics therefore first appear during the event.
var nightlySituations = []situation{
	{"a nightly job runs", nil, func(p *program) { p.runJob(p.Mutex("job"), time.Minute) }},
	{"a nightly job nearly loses its lock", []string{"DistmutexLockNearlyLost"}, func(p *program) {
		outageUnderLock(p, 6*time.Second)
	}},
	{"a nightly job gets no lock", []string{"DistmutexNodeAside", "DistmutexStoreFails"}, func(p *program) {
		p.goroutines.Go(func() { p.outage(time.Hour, p.nodes...) })
		p.sleep(time.Second)
		p.runJob(p.Mutex("job"), time.Minute)
	}},
	{"a nightly job gets no lock, and calls again after its deadline", []string{"DistmutexNodeAside", "DistmutexStoreFails"}, func(p *program) {
		p.goroutines.Go(func() { p.outage(time.Hour, p.nodes...) })
		p.sleep(time.Second)
		p.runJob(p.Mutex("job"), time.Minute)
		p.lockAfterDeadline()
	}},
	{"a nightly job gets its lock at the second attempt", nil, func(p *program) {
		p.goroutines.Go(func() { p.outage(time.Minute, p.nodes...) })
		p.sleep(time.Second)
		p.runJob(p.Mutex("job"), time.Minute)
		p.sleep(2 * time.Minute)
		p.runJob(p.Mutex("job"), time.Minute)
	}},
}

// outageUnderLock starts a job, and takes all nodes down for d while the job holds its lock.
func outageUnderLock(p *program, d time.Duration) {
	p.goroutines.Go(func() { p.runJob(p.Mutex("job"), 30*time.Second) })
	p.sleep(time.Second)
	p.outage(d, p.nodes...)
}

// exerciseAllMetrics gives each metric and label a value.
func exerciseAllMetrics(p *program) {
	p.outage(2*time.Minute, p.nodes...)
	p.every(time.Minute, func() { p.runRequest("job", time.Second) })
	p.runJob(p.Mutex("job"), time.Hour)
}

func TestRulesAndDashboardUseOnlyExportedMetrics(t *testing.T) {
	name := regexp.MustCompile(`\b(distmutex|error)_\w+`)
	var exported []string
	for _, s := range recordMetrics(t, noSeriesLimit, true, exerciseAllMetrics) {
		exported = append(exported, name.FindAllString(s.Series, -1)...)
	}
	for _, file := range []string{rulesFile, dashboardFile} {
		used := name.FindAllString(mustReadFile(t, file), -1)
		if len(used) == 0 {
			t.Errorf("%s names no metric", file)
		}
		for _, n := range used {
			if !slices.Contains(exported, n) {
				t.Errorf("%s names %s, which is not exported", file, n)
			}
		}
	}
}

func TestEachAlertFiresOnlyInItsSituation(t *testing.T) {
	promtool := findPromtool(t)
	var fired []string
	for i, s := range slices.Concat(situations, nightlySituations) {
		fired = append(fired, s.alerts...)
		t.Run(s.name, func(t *testing.T) {
			checkWithPromtool(t, promtool, recordMetrics(t, noSeriesLimit, i < len(situations), s.trigger), firedAlertsQuery(s.alerts))
		})
	}
	for _, i := range incidents {
		fired = slices.Concat(fired, i.alerts, alertsBeyondTheLimit(i.alerts))
	}
	for _, rule := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(mustReadFile(t, rulesFile), -1) {
		if !slices.Contains(fired, rule[1]) {
			t.Errorf("no situation fires %s", rule[1])
		}
	}
}

func TestHolderHangsFiresWhileALongHoldLasts(t *testing.T) {
	promtool := findPromtool(t)
	// The scrapes begin when the hold has lasted for about 50 minutes, and it ends after 80.
	all := recordMetricsAfter(t, time.Hour, noSeriesLimit, true, func(p *program) { p.runJob(p.Mutex("job"), 80*time.Minute) })
	const firing = `group(ALERTS{alertname="DistmutexHolderHangs", alertstate="firing"})`
	yes := []sample{{Labels: "{}", Value: 1}}
	checkWithPromtool(t, promtool, all, firedAlertsQuery([]string{"DistmutexHolderHangs"}),
		query{Expr: firing, At: "9m"}, query{Expr: firing, At: "12m", Want: yes},
		query{Expr: firing, At: "29m", Want: yes}, query{Expr: firing, At: "32m"})
}

// firedAlertsQuery returns a query that expects exactly these alerts to have fired at some time.
func firedAlertsQuery(alerts []string) query {
	ever := query{Expr: `group by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1h]))`}
	for _, alert := range alerts {
		ever.Want = append(ever.Want, sample{fmt.Sprintf("{alertname=%q}", alert), 1})
	}
	return ever
}

// dashboardQueries returns the queries of the dashboard, by "title/legend".
func dashboardQueries(t *testing.T) map[string]string {
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr, LegendFormat string }
		}
	}
	must(t, json.Unmarshal([]byte(mustReadFile(t, dashboardFile)), &dashboard))
	variables := strings.NewReplacer("$job", ".*", "$__rate_interval", "4m")
	all := map[string]string{}
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			all[panel.Title+"/"+target.LegendFormat] = variables.Replace(target.Expr)
		}
	}
	return all
}

// maxValueQuery returns a query that expects the largest value of expr to pass a comparison. NaN
// never passes.
func maxValueQuery(expr, comparison string) query {
	return query{Expr: fmt.Sprintf("group(max(%s) %s)", expr, comparison), Want: []sample{{Labels: "{}", Value: 1}}}
}

func TestEachQueryOfTheDashboardHasData(t *testing.T) {
	promtool := findPromtool(t)
	var all []query
	for _, expr := range dashboardQueries(t) {
		all = append(all, maxValueQuery(expr, ">= 0"))
	}
	if len(all) == 0 {
		t.Fatal("the dashboard has no query")
	}
	checkWithPromtool(t, promtool, recordMetrics(t, noSeriesLimit, true, exerciseAllMetrics), all...)
}

// query is a PromQL expression and its expected result. By default it is evaluated at the time of
// the last scrape.
type query struct {
	Expr string   `json:"expr"`
	At   string   `json:"eval_time"`
	Want []sample `json:"exp_samples"`
}

type sample struct {
	Labels string `json:"labels"`
	Value  int    `json:"value"`
}

// checkWithPromtool runs "promtool test rules", which applies the alert rules to the input and
// checks the queries.
func checkWithPromtool(t *testing.T, promtool string, input []series, queries ...query) {
	t.Helper()
	for i := range queries {
		queries[i].At = cmp.Or(queries[i].At, fmt.Sprint(scrapeCount-1, "m"))
	}
	rules, err := filepath.Abs(rulesFile)
	must(t, err)
	test, err := json.Marshal(map[string]any{ // promtool reads YAML, and JSON is valid YAML
		"rule_files": []string{rules},
		"tests":      []map[string]any{{"interval": "1m", "input_series": input, "promql_expr_test": queries}},
	})
	must(t, err)
	file := filepath.Join(t.TempDir(), "test.yaml")
	must(t, os.WriteFile(file, test, 0o600))
	if out, err := exec.Command(promtool, "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// findPromtool returns the program that scripts/servers-heavy.sh has fetched, or the one on PATH.
func findPromtool(t *testing.T) string {
	t.Helper()
	if testing.Short() {
		t.Skip("not checked with -short: rules and queries in promtool")
	}
	cache, _ := os.UserCacheDir()
	for _, program := range []string{filepath.Join(cache, "distmutex", "servers-1", "promtool", "promtool"), "promtool"} {
		if path, err := exec.LookPath(program); err == nil {
			return path
		}
	}
	missing := t.Skipf
	if os.Getenv("DISTMUTEX_REQUIRE_SERVERS") != "" {
		missing = t.Fatalf
	}
	missing("not checked: promtool was not found; run scripts/servers-heavy.sh")
	return ""
}

func mustReadFile(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	must(t, err)
	return string(text)
}
