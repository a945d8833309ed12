package redisclient_test

import (
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/redisclient"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

type byInterface struct{ goredis.UniversalClient }

type byPointer struct{ *goredis.Client }

// twoClients sends scripts through its first field, and might send anything else through the second.
type twoClients struct {
	goredis.Scripter
	byPointer
}

// hidden keeps its client in an unexported field.
type hidden struct{ scripter }

type scripter interface{ goredis.Scripter }

func TestBelow(t *testing.T) {
	client := redistest.NewClient(t, redistest.Unused(t))
	piped, err := client.AutoPipeline()
	if err != nil {
		t.Fatal(err)
	}
	endless := new(byInterface)
	endless.UniversalClient = endless
	for name, c := range map[string]struct {
		given goredis.Scripter
		want  goredis.UniversalClient
	}{
		"a client":            {client, client},
		"an AutoPipeliner":    {piped, piped},
		"a wrapper":           {byInterface{client}, client},
		"nested wrappers":     {&byInterface{&byPointer{client}}, client},
		"an unexported type":  {struct{ *byPointer }{&byPointer{client}}, client},
		"nil":                 {nil, nil},
		"a nil wrapper":       {(*byPointer)(nil), nil},
		"a mock with nil":     {byInterface{}, nil},
		"a mock with zero":    {byPointer{new(goredis.Client)}, nil},
		"a pipeline":          {client.Pipeline(), nil},
		"two clients":         {twoClients{client, byPointer{client}}, nil},
		"an unexported field": {hidden{client}, nil},
		"a cycle":             {endless, nil},
	} {
		if got := redisclient.Below(c.given); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestAddress(t *testing.T) {
	addr := redistest.Unused(t)
	cluster := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: []string{addr}})
	defer cluster.Close()
	for client, want := range map[goredis.UniversalClient]string{redistest.NewClient(t, addr): addr, cluster: ""} {
		piped, err := client.AutoPipeline()
		if err != nil {
			t.Fatal(err)
		}
		if got, single := redisclient.Address(piped); got != want || single != (want != "") {
			t.Errorf("%T: got %q and %v, want %q", client, got, single, want)
		}
	}
}
