package main

import (
	"fmt"
	"io"
	"slices"

	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

// printSpans prints a line for each span, with its children indented below it in the order of their
// start.
func printSpans(out io.Writer, spans []sdktrace.ReadOnlySpan) {
	slices.SortStableFunc(spans, func(a, b sdktrace.ReadOnlySpan) int { return a.StartTime().Compare(b.StartTime()) })

	var printChildren func(parent trace.SpanID, indent string)
	printChildren = func(parent trace.SpanID, indent string) {
		for _, span := range spans {
			if span.Parent().SpanID() != parent {
				continue
			}
			ms := span.EndTime().Sub(span.StartTime()).Seconds() * 1000
			fmt.Fprintf(out, "   span:    %-18s %6.1f ms  %s\n", indent+span.Name(), ms, spanResult(span))
			printChildren(span.SpanContext().SpanID(), indent+"  ")
		}
	}
	printChildren(trace.SpanID{}, "")
}

// spanResult returns the error of a span that has failed, and otherwise its outcome and token.
func spanResult(span sdktrace.ReadOnlySpan) string {
	if status := span.Status(); status.Code == codes.Error {
		return "failed: " + status.Description
	}
	var outcome, token string
	for _, a := range span.Attributes() {
		switch a.Key {
		case "distmutex.outcome":
			outcome = a.Value.AsString()
		case "distmutex.token":
			token = fmt.Sprint(", token ", a.Value.AsInt64())
		}
	}
	return outcome + token
}
