package conformance

import (
	"reflect"
	"testing"
)

// Each field of Harness must be copied to the suite. For Faults, the compiler checks that.
func TestEachHarnessFieldReachesTheSuite(t *testing.T) {
	for field := range reflect.TypeFor[Harness]().Fields() {
		var h Harness
		switch v := reflect.ValueOf(&h).Elem().FieldByName(field.Name); v.Kind() {
		case reflect.Func:
			v.Set(reflect.MakeFunc(v.Type(), nil))
		case reflect.Bool:
			v.SetBool(true)
		case reflect.Struct:
			h.Faults.NotApplicable = []string{"Hold"}
		default:
			v.Set(reflect.ValueOf(1).Convert(v.Type()))
		}
		if got := reflect.ValueOf(h.forSuite()).FieldByName(field.Name); !got.IsValid() || got.IsZero() {
			t.Errorf("Harness.%s does not reach the suite", field.Name)
		}
	}
}
