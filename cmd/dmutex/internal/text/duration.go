package text

import (
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// durationUnits contains the units that Go, sleep, timeout and systemd accept. It omits months and
// years, which have no fixed length. It also omits M, which means months to systemd.
var durationUnits = map[string]time.Duration{
	"ns": time.Nanosecond, "us": time.Microsecond, "usec": time.Microsecond, "ms": time.Millisecond, "msec": time.Millisecond,
	"s": time.Second, "sec": time.Second, "secs": time.Second, "second": time.Second, "seconds": time.Second,
	"m": time.Minute, "min": time.Minute, "mins": time.Minute, "minute": time.Minute, "minutes": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hrs": time.Hour, "hour": time.Hour, "hours": time.Hour,
	"d": 24 * time.Hour, "day": 24 * time.Hour, "days": 24 * time.Hour,
	"w": 7 * 24 * time.Hour, "week": 7 * 24 * time.Hour, "weeks": 7 * 24 * time.Hour,
}

var durationPart = regexp.MustCompile(`^(\d+\.?\d*|\.\d+)\s*([A-Za-z]*)\s*`)

// ParseDuration parses a duration as Go, flock and systemd write it: 1h30m, 30, 0.5, 5min, "1d
// 12h". A number without a unit means seconds, and must stand alone, since 1h30 is ambiguous.
func ParseDuration(s string) (time.Duration, error) {
	s = strings.TrimSpace(s)
	if d, err := time.ParseDuration(s); err == nil {
		return d, nil
	}
	var total float64
	for rest := s; ; {
		part := durationPart.FindStringSubmatch(rest)
		var unit time.Duration
		switch {
		case part == nil, part[2] == "M":
		case part[2] == "" && part[0] == s:
			unit = time.Second
		default:
			unit = durationUnits[strings.ToLower(part[2])]
		}
		if unit == 0 {
			return 0, errors.New("write a time like 30 (seconds), 0.5, 90s, 5min, 1h30m or 1d")
		}
		// Ignore the error: a number that is out of range parses as infinity, which the next line
		// rejects.
		n, _ := strconv.ParseFloat(part[1], 64)
		if total += n * float64(unit); total >= math.MaxInt64 {
			return 0, errors.New("the time is too long")
		}
		if rest = rest[len(part[0]):]; rest == "" {
			return time.Duration(math.Round(total)), nil
		}
	}
}
