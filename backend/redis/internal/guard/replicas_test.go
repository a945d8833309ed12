package guard

import "testing"

func TestCountReplicas(t *testing.T) {
	type replicaCount struct{ addresses, connections int }
	const first = "slave0:ip=10.0.0.1,port=6379,state=online,offset=14,lag=0\r\n"
	for second, want := range map[string]replicaCount{
		"": {addresses: 1, connections: 1},
		"slave1:ip=10.0.0.1,port=6380,state=online,offset=14,lag=1":              {addresses: 2, connections: 2},
		"slave1:ip=::1,port=6379,state=online,offset=14,lag=3,type=replica":      {addresses: 2, connections: 2},
		"slave1:ip=10.0.0.1,port=6379,state=online,offset=0,lag=1":               {addresses: 1, connections: 2},
		"slave1:ip=10.0.0.2,port=6379,state=online,offset=0,lag=40,type=replica": {addresses: 1, connections: 1},
		"slave1:ip=10.0.0.2,port=6379,state=wait_bgsave,offset=0,lag=0":          {addresses: 1, connections: 1},
		"slave1:ip=10.0.0.2,port=6379,state=online,lag=40":                       {addresses: 2, connections: 2},
		"slave1:ip=10.0.0.2,port=6379,state=online":                              {addresses: 2, connections: 2},
	} {
		info := Info(first + second)
		if got := (replicaCount{info.distinctReplicas(), info.OnlineReplicas()}); got != want {
			t.Errorf("with %q: got %+v, want %+v", second, got, want)
		}
	}
}
