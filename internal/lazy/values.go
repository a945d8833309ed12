package lazy

import "context"

// valuesOnly is a context that only adds values to its parent.
type valuesOnly interface{ EndsWith() context.Context }

// withoutValues strips all valuesOnly wrappers from ctx, and returns the context that decides when
// ctx ends.
func withoutValues(ctx context.Context) context.Context {
	for {
		child, ok := ctx.(valuesOnly)
		if !ok {
			return ctx
		}
		ctx = child.EndsWith()
	}
}

// Keep wraps child so that Is returns true for the result if it does for parent. child must be
// parent with only values added. Without Keep, Is returns false after a context.WithValue, which
// costs some speed.
func Keep(parent, child context.Context) context.Context {
	if !Is(parent) || child == parent {
		return child
	}
	return &valuesContext{Context: child, parent: parent}
}

type valuesContext struct {
	context.Context
	parent context.Context
}

func (k *valuesContext) EndsWith() context.Context { return k.parent }

// String returns a fixed text. Without it, a logger or mock that prints k would read k's fields by
// reflection.
func (k *valuesContext) String() string { return "lazy.Context" }
