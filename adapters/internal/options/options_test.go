package options

import (
	"reflect"
	"testing"

	"github.com/distmutex/distmutex/mutex"
)

func TestMergeKnowsEveryField(t *testing.T) {
	first := mutex.LockOptions{TTL: 1, MinHold: 2, MaxHold: 3, Label: "first", MaxWait: 4}
	second := mutex.LockOptions{TTL: 4, MinHold: 5, MaxHold: 6, Label: "second", MaxWait: 8}
	for field, value := range reflect.ValueOf(first).Fields() {
		if value.IsZero() {
			t.Errorf("%s is new: add it to Merge and to this test", field.Name)
		}
	}
	if got := Merge(first, mutex.LockOptions{}); got != first {
		t.Errorf("zero has changed %+v to %+v", first, got)
	}
	if got := Merge(first, second); got != second {
		t.Errorf("got %+v, want %+v", got, second)
	}
}
