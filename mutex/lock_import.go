package mutex

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex/internal/acquire"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// Credential passes a hold to another process: Hold.Export returns it, and Session.Import accepts
// it. Anybody who has it can take the lock, so treat it as a password. Use string(c) to get the
// text to send, since logs and package fmt show only a placeholder.
type Credential string

const (
	credentialPlaceholder = "<credential of a hold>"

	// credentialVersion is the first field of a Credential, so the exporting and the importing
	// process must agree on it. A later format gets another number.
	credentialVersion = "distmutex1"
)

// Format implements fmt.Formatter. It shows nothing of the text, whatever the verb.
func (Credential) Format(s fmt.State, _ rune) { _, _ = io.WriteString(s, credentialPlaceholder) }

// LogValue implements slog.LogValuer. It shows nothing of the text.
func (Credential) LogValue() slog.Value { return slog.StringValue(credentialPlaceholder) }

// newCredential encodes an exported lease as version.key.owner.token.
func newCredential(l backend.Lease) Credential {
	key := base64.RawURLEncoding.EncodeToString([]byte(l.Key))
	owner := base64.RawURLEncoding.EncodeToString([]byte(l.Owner))
	token := strconv.FormatInt(int64(l.Token), 10)
	return Credential(strings.Join([]string{credentialVersion, key, owner, token}, "."))
}

func (c Credential) lease(ttl time.Duration) (backend.Lease, error) {
	if len(c) > MaxCredential {
		return backend.Lease{}, newInvalidError("Credential", "has %d bytes, more than %d", len(c), MaxCredential)
	}
	parts := strings.Split(string(c), ".")
	if len(parts) != 4 || parts[0] != credentialVersion {
		return backend.Lease{}, newInvalidError("Credential", "was not made by Hold.Export")
	}
	key, badKey := base64.RawURLEncoding.DecodeString(parts[1])
	owner, badOwner := base64.RawURLEncoding.DecodeString(parts[2])
	token, badToken := strconv.ParseInt(parts[3], 10, 64)
	l := backend.Lease{Key: string(key), Owner: string(owner), Token: backend.Token(token), TTL: ttl}
	if errors.Join(badKey, badOwner, badToken, l.Validate()) != nil {
		return backend.Lease{}, newInvalidError("Credential", "was cut short or changed")
	}
	return l, nil
}

// Import takes over a hold that another process has exported, and returns it with a larger token.
// So a resource that checks tokens refuses any further writes of the other process. The hold has
// the options of the session, and MaxHold counts anew.
//
// Import does not wait for other holders, even within this session. A credential can be used once,
// and only until the time that Export returned. For a used or expired credential the error is
// ErrLost, and the lock is free or has another holder. After any other error you can call Import
// again, but the failed call may have used the credential up.
func (s *Session) Import(ctx context.Context, c Credential) (*Hold, error) {
	from, err := c.lease(s.opts.TTL)
	if err != nil {
		return nil, err
	}
	if s.closed() {
		return nil, fail.WithKey("import", from.Key, ErrClosed)
	}
	return copyForCaller(s.lock(ctx, request{key: from.Key, opts: s.opts, waits: acquire.ForNothing, exported: &from}))
}

// importHold gets a hold on r.exported. It uses a private local lock, since the exported hold may
// be in this session and still have the key's local lock.
func (s *Session) importHold(ctx context.Context, r request) (*Hold, error) {
	localKey := "\x00" + acquire.NewOwner() // can't clash with a real key, which has no NUL byte
	c := s.newLockCall(ctx, r)
	defer c.recycle()
	return c.run(localKey)
}
