package mutex

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Credential is a hold on its way to another process, from Hold.Export to Session.Import.
// Anybody who has it can take the lock, so treat it as a password. string(c) is the text for a
// message; logs and package fmt show a placeholder.
type Credential string

const (
	hidden         = "<credential of a hold>"
	credentialForm = "distmutex1" // the first part of a Credential; a later form has another number
)

// Format implements fmt.Formatter. It shows nothing of the text, whatever the verb.
func (Credential) Format(s fmt.State, _ rune) { _, _ = io.WriteString(s, hidden) }

// LogValue implements slog.LogValuer likewise.
func (Credential) LogValue() slog.Value { return slog.StringValue(hidden) }

func newCredential(l backend.Lease) Credential {
	text := base64.RawURLEncoding.EncodeToString
	return Credential(strings.Join([]string{credentialForm, text([]byte(l.Key)), text([]byte(l.Owner)), strconv.FormatInt(int64(l.Token), 10)}, "."))
}

// lease returns the lease that was exported.
func (c Credential) lease(ttl time.Duration) (backend.Lease, error) {
	if len(c) > MaxCredential {
		return backend.Lease{}, invalid("Credential", "has %d bytes, more than %d", len(c), MaxCredential)
	}
	parts := strings.Split(string(c), ".")
	if len(parts) != 4 || parts[0] != credentialForm {
		return backend.Lease{}, invalid("Credential", "was not made by Hold.Export")
	}
	key, badKey := base64.RawURLEncoding.DecodeString(parts[1])
	owner, badOwner := base64.RawURLEncoding.DecodeString(parts[2])
	token, badToken := strconv.ParseInt(parts[3], 10, 64)
	l := backend.Lease{Key: string(key), Owner: string(owner), Token: backend.Token(token), TTL: ttl}
	if errors.Join(badKey, badOwner, badToken, l.Validate()) != nil {
		return backend.Lease{}, invalid("Credential", "was cut short or changed")
	}
	return l, nil
}
