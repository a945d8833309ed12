package redigo_test

import (
	"testing"

	"github.com/alicebob/miniredis/v2"
	client "github.com/gomodule/redigo/redis"

	"github.com/distmutex/distmutex/adapters/redsync/redis"
	"github.com/distmutex/distmutex/adapters/redsync/redis/redigo"
)

// The pool's other calls are tested in test/compat/dropin, which compares them with the original
// library.
func TestLoadedScriptRunsByItsHash(t *testing.T) {
	server := miniredis.RunT(t)
	lender := &client.Pool{Dial: func() (client.Conn, error) { return client.Dial("tcp", server.Addr()) }}
	conn, err := redigo.NewPool(lender).Get(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	script := redis.NewScript(-1, "return #KEYS", "")
	if err := conn.ScriptLoad(script); err != nil {
		t.Fatal(err)
	}
	script.Src = ""
	if got, err := conn.Eval(script, 2, "a", "b", "argument"); got != int64(2) || err != nil {
		t.Errorf("got %v, %v, want 2 keys", got, err)
	}
}
