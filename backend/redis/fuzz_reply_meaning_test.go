package redis_test

import (
	"strconv"
)

// fuzzedReply is a server's reply, with the circumstances that decide what it can mean.
type fuzzedReply struct {
	value   any
	plain   bool
	native  bool // the client may think that the server supports DELEX or DELIFEQ
	deleted bool // a native command says that it has deleted the lock
}

// allowedOutcomes lists the outcomes that a verb may derive from the reply, according to
// doc/dev/formats/wire.md.
func (s fuzzedReply) allowedOutcomes(verb string) []string {
	all := []string{s.scriptOutcome(verb)}
	if s.plain {
		all = []string{"unknown"}
	}
	if s.plain || s.native && verb == "release" {
		all = append(all, s.commandOutcomes(verb)...)
	}
	if s.plain && s.deleted && verb == "release" {
		all = append(all, "done")
	}
	return all
}

// scriptOutcome interprets s as the reply of a script. It returns "unknown" for a single number. A
// single number means a grant only if it is the current time, which fuzz inputs never contain.
func (s fuzzedReply) scriptOutcome(verb string) string {
	a, _ := s.value.([]any)
	if len(a) == 0 {
		return "unknown"
	}
	status, ok := a[0].(int64)
	if !ok {
		return "unknown"
	}
	if verb != "acquire" {
		switch {
		case len(a) > 1:
		case status == 1, status == 0 && verb == "release":
			return "done"
		case status == 0, status == -1:
			return "lost"
		}
		return "unknown"
	}
	switch _, isLeft := elementAt(a, 2).(int64); {
	case status == 1 && len(a) == 4 && isNumberText(a[1], 1) && isNumberText(a[2], 0) && isNumberText(a[3], 0) && !isLargerNumber(a[3], a[1]):
		return "done"
	case status == -1 && len(a) == 3 && isNumberText(a[1], 0) && isNumberText(a[2], 0),
		status == 0 && len(a) == 4 && isNumberText(a[1], 0) && isLeft && isNumberText(a[3], 0):
		return "held"
	}
	return "unknown"
}

func elementAt(a []any, i int) any {
	if i < len(a) {
		return a[i]
	}
	return nil
}

// isNumberText reports whether v is the text of a number from least to 2^53, the limit of a token.
func isNumberText(v any, least uint64) bool {
	text, _ := v.(string)
	n, err := strconv.ParseUint(text, 10, 64)
	return err == nil && n >= least && n <= 1<<53
}

// commandOutcomes lists the possible outcomes of a verb that uses plain or native commands instead
// of a script, if the server gives this same reply to each command.
func (s fuzzedReply) commandOutcomes(verb string) []string {
	_, failed := s.value.(error)
	array, isArray := s.value.([]any)
	switch {
	case failed:
		return []string{"unknown"}
	case verb == "acquire" && s.plain && s.value == "OK":
		return []string{"done"}
	case verb == "acquire" && s.plain && s.value == nil:
		return []string{"held"}
	case verb == "renew" && s.value == nil:
		return []string{"lost"}
	// A nil reply means that the key is free. The reply 1 means either that one key was deleted, or
	// that an owner named "1" holds the key.
	case verb == "release" && (s.value == nil || s.value == int64(1)):
		return []string{"done", "lost"}
	case s.plain && verb != "acquire" && (!isArray || len(array) > 0):
		return []string{"lost"} // GET has returned another owner
	}
	return []string{"unknown"}
}

// isLargerNumber reports whether a is larger than b. Both are numbers as text.
func isLargerNumber(a, b any) bool {
	var n [2]uint64
	for i, v := range []any{a, b} {
		text, _ := v.(string)
		n[i], _ = strconv.ParseUint(text, 10, 64)
	}
	return n[0] > n[1]
}
