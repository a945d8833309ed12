// Package redisclient finds the go-redis client inside the wrapper that a program passes to us.
package redisclient

import (
	"context"
	"reflect"
	"strings"

	goredis "github.com/redis/go-redis/v9"
)

// maxDepth ends the search in a wrapper that embeds itself.
const maxDepth = 16

// Below returns the *Client, *ClusterClient, *Ring or *AutoPipeliner of go-redis that client is, or
// that it embeds at any depth. It returns nil if there is none, or more than one.
//
// It calls no method of client, since a mock may not expect that. A wrapper can override any method
// and send elsewhere, so the result must never decide who holds a lock.
func Below(client goredis.Scripter) goredis.UniversalClient {
	v := reflect.ValueOf(client)
	for range maxDepth {
		if !v.IsValid() {
			return nil
		}
		if c := asGoRedisClient(v); c != nil {
			return c
		}
		switch v.Kind() {
		case reflect.Pointer, reflect.Interface:
			v = v.Elem()
		case reflect.Struct:
			v = embeddedClient(v)
		default:
			return nil
		}
	}
	return nil
}

// asGoRedisClient returns nil unless v is a client that go-redis has made. A mock may embed a nil
// or zero one.
func asGoRedisClient(v reflect.Value) goredis.UniversalClient {
	if v.Kind() != reflect.Pointer || v.IsNil() || !v.CanInterface() {
		return nil
	}
	switch c := v.Interface().(type) {
	case *goredis.Client, *goredis.ClusterClient, *goredis.Ring, *goredis.AutoPipeliner:
		// Read only one field, since others change while the client is in use.
		if !v.Elem().Field(0).IsZero() {
			return c.(goredis.UniversalClient)
		}
	}
	return nil
}

// embeddedClient returns the embedded field of wrapper that implements goredis.Scripter. It returns
// the zero Value if there is no such field, or more than one.
func embeddedClient(wrapper reflect.Value) (found reflect.Value) {
	scripter := reflect.TypeFor[goredis.Scripter]()
	for field, value := range wrapper.Fields() {
		if !field.Anonymous || !field.Type.Implements(scripter) {
			continue
		}
		if found.IsValid() {
			return reflect.Value{}
		}
		found = value
	}
	return found
}

// Address returns the Options.Addr of the *Client below an AutoPipeliner, or false if a cluster is
// below it. It sends nothing: a *Client begins a transaction without keys locally, and a cluster
// refuses one.
func Address(piped *goredis.AutoPipeliner) (addr string, single bool) {
	_ = piped.Watch(context.Background(), func(tx *goredis.Tx) error {
		addr, _, _ = strings.Cut(strings.TrimPrefix(tx.String(), "Redis<"), " db:")
		single = true
		return nil
	})
	return addr, single
}
