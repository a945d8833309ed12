package main

import (
	"bytes"
	"regexp"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/examples/internal/hosts"
)

// Every second, three hosts try to run the job, and only one host runs it.
func TestOneHostRunsEachJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		if err := hosts.Play(t.Context(), &out, cron, nil); err != nil {
			t.Error(err)
		}
		jobs := regexp.MustCompile(`report of .*`).FindAllString(out.String(), -1)
		once := slices.Compact(slices.Sorted(slices.Values(jobs)))
		if len(jobs) < 8 || len(jobs) != len(once) {
			t.Errorf("in 8 seconds %d jobs were done, %d of them once:\n%s", len(jobs), len(once), out.String())
		}
	})
}
