package doctor

import (
	"context"
	"fmt"
	"strconv"
	"strings"
)

const (
	// counterPrefix is part of the stored format, and must match the Redis backend: see
	// doc/dev/formats/wire.md.
	counterPrefix = "distmutex:1:token\x00"

	counterOverhead = 85 // bytes that a counter takes besides its key

	sampledKeys         = 1000
	minCountersToReport = 10_000
)

// checkCounters estimates the memory that token counters use, from a sample of the keys. They count
// as a risk once they use a tenth of the server's memory, since they pile up for a day.
func (s *redisChecker) checkCounters(ctx context.Context) {
	var keys float64
	if _, err := fmt.Sscanf(s.info[fmt.Sprint("db", s.client.Options().DB)], "keys=%g,", &keys); err != nil {
		return // the database is empty
	}
	used, limit, of := s.infoNumber("used_memory"), s.infoNumber("maxmemory"), "its maxmemory"
	full := limit > 0 && used >= 0.98*limit
	if limit == 0 {
		limit, of = s.infoNumber("total_system_memory"), "its machine's memory"
	}
	share, size, err := s.sampleCounters(ctx)
	if err != nil {
		if keys >= minCountersToReport {
			s.add(Unknown, "does not say how many of its %.0f keys are token counters (%v): allow +scan", keys, err)
		}
		return
	}
	count := keys * share
	bytes := min(count*size, used)
	found := fmt.Sprintf("keeps about %.0f token counters in %.1f MB", count, bytes/1e6)
	if limit > 0 {
		found += fmt.Sprintf(", %.0f%% of %s", 100*bytes/limit, of)
	}
	const advice = "each name that was locked leaves one for a day, so set redis.Options.CounterLife in programs that lock many names, or add memory"
	switch risky := limit > 0 && bytes >= limit/10; {
	case risky && full:
		s.addBlocking(AtRisk, "is full, and %s: %s", found, advice)
	case risky:
		s.add(AtRisk, "%s: %s", found, advice)
	case count >= minCountersToReport:
		s.add(Healthy, "%s", found)
	}
}

// sampleCounters returns which share of the keys are counters, and their mean size in bytes. SCAN
// returns keys in the order of their hashes, so its first pages are a fair sample.
func (s *redisChecker) sampleCounters(ctx context.Context) (share, size float64, err error) {
	var seen, counters, bytes float64
	var cursor uint64
	for seen < sampledKeys {
		var keys []string
		keys, cursor, err = s.client.Scan(ctx, cursor, "", sampledKeys).Result()
		for _, key := range keys {
			seen++
			if strings.HasPrefix(key, counterPrefix) {
				counters++
				bytes += float64(len(key) + counterOverhead)
			}
		}
		if err != nil || cursor == 0 {
			break
		}
	}
	return counters / max(seen, 1), bytes / max(counters, 1), err
}

// infoNumber returns a field of INFO, or zero if the server does not report it.
func (s *redisChecker) infoNumber(field string) float64 {
	n, _ := strconv.ParseFloat(s.info[field], 64)
	return n
}
