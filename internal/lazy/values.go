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

// Keep wraps child so that Is reports it as lazy if parent is lazy. child must differ from parent
// only by added values. Without Keep, context.WithValue hides that a context is lazy, which costs
// some speed.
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

// String keeps loggers and mocks that print a context from reading its fields.
func (k *valuesContext) String() string { return "lazy.Context" }
