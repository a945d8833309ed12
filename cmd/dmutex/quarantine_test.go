//go:build unix

package main

import (
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func TestQuarantineOfOneServer(t *testing.T) {
	if ranApart(t) {
		return
	}
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	s := redistest.Start(t, f, 1)[0]
	url := "redis://" + s.Addr + "?quarantine=true&max_ttl=100s"
	declareNew(t, []string{url})
	says(t, examine(t, 0, "--backend", url), s.Addr+" +healthy +grants no lock for 1m43s after a restart", "locks +healthy +a lock was taken")
	s.Restart()
	says(t, examine(t, 69, "--backend", url), "locks +BROKEN +no lock can be taken: .*quarantined for another")
}

func TestDoctorSaysWhatAFailoverDoes(t *testing.T) {
	if ranApart(t) {
		return
	}
	url := redistest.StartSentinels(t, redistest.Flavours()[0], 2, 1).URL()
	declareNew(t, []string{url + "?quarantine=true"})
	says(t, examine(t, 0, "--backend", url), `\S+ +AT RISK +can grant a lock twice after a failover.*quarantine=true`)
	says(t, examine(t, 0, "--backend", url+"?quarantine=true"), `\S+ +AT RISK +can grant a lock twice while a replaced primary.*replicas=1`)
	says(t, examine(t, 69, "--backend", url+"?replicas=1"), `\S+ +healthy +has each lock confirmed by 1 of 2`, "locks +BROKEN .*quarantined")
}
