package redisclient_test

import (
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/redisclient"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

type interfaceWrapper struct{ goredis.UniversalClient }

type pointerWrapper struct{ *goredis.Client }

// twoClients sends scripts through its first field, and might send anything else through the
// second.
type twoClients struct {
	goredis.Scripter
	pointerWrapper
}

// unexportedWrapper keeps its client in an unexported field.
type unexportedWrapper struct{ scripter }

type scripter interface{ goredis.Scripter }

func TestBelowFindsTheOnlyEmbeddedClient(t *testing.T) {
	client := redistest.NewClient(t, redistest.Unused(t))
	piped, err := client.AutoPipeline()
	if err != nil {
		t.Fatal(err)
	}
	endless := new(interfaceWrapper)
	endless.UniversalClient = endless
	for name, c := range map[string]struct {
		given goredis.Scripter
		want  goredis.UniversalClient
	}{
		"a client":            {client, client},
		"an AutoPipeliner":    {piped, piped},
		"a wrapper":           {interfaceWrapper{client}, client},
		"nested wrappers":     {&interfaceWrapper{&pointerWrapper{client}}, client},
		"an unexported type":  {struct{ *pointerWrapper }{&pointerWrapper{client}}, client},
		"nil":                 {nil, nil},
		"a nil wrapper":       {(*pointerWrapper)(nil), nil},
		"a mock with nil":     {interfaceWrapper{}, nil},
		"a mock with zero":    {pointerWrapper{new(goredis.Client)}, nil},
		"a pipeline":          {client.Pipeline(), nil},
		"two clients":         {twoClients{client, pointerWrapper{client}}, nil},
		"an unexported field": {unexportedWrapper{client}, nil},
		"a cycle":             {endless, nil},
	} {
		if got := redisclient.Below(c.given); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestAddressIsKnownOnlyForASingleServer(t *testing.T) {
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
