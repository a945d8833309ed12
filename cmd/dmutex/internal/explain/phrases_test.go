package explain

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// goNamePattern matches names that only a programmer can set or call.
var goNamePattern = regexp.MustCompile(`\b(Options|goredis|sqldb|clientv3|backend|mutex|redis|quorum)\.[A-Z]|` +
	`\b(DeclareNew|MinHold|MaxHold|MaxTTL|MaxInFlight|NodeTimeout|Patience|Unguarded|Addr)\b`)

// exemptMessageParts lists parts of messages that contain a Go name but need no entry in phrases,
// grouped by reason.
var exemptMessageParts = []string{
	// The function reword replaces these messages.
	"so set one in Options.TLS", "sqldb.Schema",
	// These messages are about a client, layer or option that dmutex does not have.
	"clientv3.", "goredis.New", "goredis.ParseURL", "a client without that hook", "Options.Plain", "Unguarded", "backend.NewLayer", "a lease with MinHold is never passed on",
	"Options.NoPanicOnLoss", "longer than its MaxTTL", "a shorter expiry",
	// Operators never see these messages: dmutex refuses the input first, or deals with the
	// situation itself.
	"leave out s3://", "more than the MaxTTL of", "MinHold ends at most", "set MaxHold to Unlimited", "less than the default TTL",
}

func TestOperatorMessagesContainNoGoIdentifiers(t *testing.T) {
	messages := libraryMessages(t)
	for _, message := range messages {
		exempt := slices.ContainsFunc(exemptMessageParts, func(part string) bool { return strings.Contains(message, part) })
		if name := goNamePattern.FindString(replaceGoNames(message)); name != "" && !exempt {
			t.Errorf("%s names %s: add a pair to phrases, or a reason to exemptMessageParts", message, name)
		}
	}
	parts := slices.Clone(exemptMessageParts)
	for pair := range slices.Chunk(phrases, 2) {
		parts = append(parts, pair[0])
	}
	for _, part := range parts {
		if !strings.Contains(strings.Join(messages, "\n"), part) {
			t.Errorf("no message of the library has %q", part)
		}
	}
}

// libraryMessages returns every multi-word string literal in the packages that dmutex uses.
func libraryMessages(t *testing.T) (all []string) {
	collect := func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := os.ReadFile(path)
		var s scanner.Scanner
		s.Init(token.NewFileSet().AddFile(path, -1, len(source)), source, nil, 0)
		for _, kind, text := s.Scan(); kind != token.EOF; _, kind, text = s.Scan() {
			if kind == token.STRING && strings.Contains(text, " ") {
				all = append(all, text)
			}
		}
		return err
	}
	for _, dir := range []string{"backend", "mutex", "internal/limit", "internal/wake"} {
		if err := filepath.WalkDir(filepath.Join("../../../..", dir), collect); err != nil {
			t.Fatal(err)
		}
	}
	return all
}
