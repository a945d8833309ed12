package contest

import (
	"context"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// ideal is the job of the ideal lock. It measures the pace, and computes the waits from it.
type ideal struct {
	s      *spec
	server *goredis.Client
	alarm  alarm
}

func newIdeal(s *spec) (*ideal, error) {
	a, err := newAlarm()
	if err != nil {
		return nil, err
	}
	return &ideal{s, dial(s.Addrs[0]), a}, nil
}

func (j *ideal) close() {
	j.server.Close()
	j.alarm.Close()
}

func (j *ideal) round(o order, r *report) error {
	p, err := j.measurePace()
	if err != nil {
		return err
	}
	r.Sums[holdTime.key] = micros(p.Hold)
	r.Sums[tripTime.key] = micros(p.Trip)
	r.Samples["wait"] = idealWaits(arrivals(o.Calls, j.s.Processes, j.s.Busy, p), p)
	r.Workers = []worker{{Cycles: o.Calls}}
	r.Sums["requests"] = float64(2 * o.Calls) // one to lock, and one to unlock
	return nil
}

// measurePace returns the medians of holds and of PINGs between them. A processor that has rested
// for a hold takes time to wake, so such a PING is slower than one of many in a row.
func (j *ideal) measurePace() (pace, error) {
	var holds, trips []float64
	for range 40 {
		began := time.Now()
		if err := j.alarm.sleep(j.s.Hold); err != nil {
			return pace{}, err
		}
		sent := time.Now()
		if err := j.server.Ping(context.Background()).Err(); err != nil {
			return pace{}, err
		}
		trips = append(trips, micros(time.Since(sent)))
		holds = append(holds, micros(sent.Sub(began)))
	}
	return pace{Hold: fromMicros(quantile(holds, 0.5)), Trip: fromMicros(quantile(trips, 0.5))}, nil
}
