package backend

import (
	"fmt"
	"log/slog"
)

// redactedOwner takes the place of an owner in text for people.
const redactedOwner = "REDACTED"

// printedLease is a Lease without its methods, so that fmt prints its fields.
type printedLease Lease

func (l Lease) withRedactedOwner() printedLease {
	if l.Owner != "" {
		l.Owner = redactedOwner
	}
	return printedLease(l)
}

// String returns the fields of the lease, and hides its owner. That covers the verbs that go vet
// accepts. Lease has no Format, which would override the String of each type that embeds it.
func (l Lease) String() string { return fmt.Sprintf("%+v", l.withRedactedOwner()) }

// GoString hides the owner from the verb %#v.
func (l Lease) GoString() string { return "backend.Lease" + l.String() }

// LogValue hides the owner from log/slog. Package encoding/json keeps it, so that a backend can store
// a lease. So does slog's JSON handler for a lease inside a slice or a struct, such as a Result.
func (l Lease) LogValue() slog.Value { return slog.AnyValue(l.withRedactedOwner()) }

// String returns the kind and the keys, and never an owner.
func (c Call) String() string { return fmt.Sprintf("%s %q", c.Op, c.Keys()) }

// GoString hides the owners from the verb %#v.
func (c Call) GoString() string { return "backend.Call{" + c.String() + "}" }

// Format hides the owners from verbs that do not call String, such as %d.
func (c Call) Format(f fmt.State, verb rune) { formatText(f, verb, c.String, c.GoString) }

// LogValue gives log/slog the text of String.
func (c Call) LogValue() slog.Value { return slog.StringValue(c.String()) }

// String returns the error, the results or the lease, and never an owner.
func (r Reply) String() string {
	switch {
	case r.err != nil:
		return r.err.Error()
	case r.results != nil:
		return fmt.Sprint(r.results)
	case r.lease != Lease{}:
		return r.lease.String()
	}
	return "{}"
}

// GoString hides the owners from the verb %#v.
func (r Reply) GoString() string { return "backend.Reply{" + r.String() + "}" }

// LogValue gives log/slog the text of String.
func (r Reply) LogValue() slog.Value { return slog.StringValue(r.String()) }

// Format hides the owners from verbs that do not call String, such as %d.
func (r Reply) Format(f fmt.State, verb rune) { formatText(f, verb, r.String, r.GoString) }

func formatText(f fmt.State, verb rune, text, goSyntax func() string) {
	if verb == 'v' && f.Flag('#') {
		fmt.Fprint(f, goSyntax())
		return
	}
	fmt.Fprintf(f, fmt.FormatString(f, verb), text())
}
