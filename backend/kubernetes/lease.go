package kubernetes

import (
	"cmp"
	"crypto/sha256"
	"encoding/base32"
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/distmutex/distmutex/backend/cas"
)

// This file defines what is stored in a Lease. It is a stored format, so all clients must agree
// on the constants below: see doc/dev/formats/objects.md.
const (
	formatVersion = "1"

	formatLabel      = "distmutex.github.io/format"
	keyAnnotation    = "distmutex.github.io/key"
	recordAnnotation = "distmutex.github.io/record"

	// Only a Lease that this package has created has this label.
	creatorLabel = "app.kubernetes.io/managed-by"
	creatorName  = "distmutex"

	digestPrefix = "distmutex."
)

var nonNameChars = regexp.MustCompile(`[^a-zA-Z0-9]+`)

// LeaseName returns the name of the Lease that holds the lock of key. That is the key itself, if it
// is a valid name (at most 253 lower-case letters, digits, dashes and dots, as in DNS) and does not
// begin with "distmutex.". For any other key, the name consists of that prefix, a readable part of
// the key, and a digest.
func LeaseName(key string) string {
	if !strings.HasPrefix(key, digestPrefix) && len(validation.IsDNS1123Subdomain(key)) == 0 {
		return key
	}
	// Drop all but ASCII before converting to lower case. Unicode's case tables change between
	// versions of Go, so clients could otherwise disagree on the name.
	readable := strings.ToLower(nonNameChars.ReplaceAllString(key, "-"))
	readable = strings.Trim(fmt.Sprintf("%.30s", strings.TrimPrefix(readable, "-")), "-")
	sum := sha256.Sum256([]byte(key))
	return digestPrefix + strings.TrimPrefix(readable+"-", "-") + strings.ToLower(base32.StdEncoding.EncodeToString(sum[:20]))
}

// keyOf returns the key of a Lease. It returns false if the Lease has no record, or if its name
// does not match its key, as when somebody has copied it.
func keyOf(l *coordinationv1.Lease) (string, bool) {
	key, err := url.PathUnescape(l.Annotations[keyAnnotation])
	return key, err == nil && l.Annotations[recordAnnotation] != "" && LeaseName(key) == l.Name
}

// leaseVersion identifies one state of a Lease, and has what a write needs to know about that
// state. Package cas passes it from the read to the write as text, so the store needs no cache.
type leaseVersion struct {
	// UID identifies the Lease object. ResourceVersion alone is not enough, because a restored
	// cluster can repeat it.
	UID types.UID

	ResourceVersion string

	Stamp       string // the stamp of the record's term
	Shown       string // the record's owner if the Lease's spec names it as the holder, or else ""
	Transitions int32

	// Shared is true if another program has created the Lease, holds it, or has added metadata to
	// it.
	Shared bool
}

func (v leaseVersion) String() string {
	text, _ := json.Marshal(v) // encoding these fields can't fail
	return string(text)
}

// parseVersion is the inverse of leaseVersion.String. It returns the zero value for the empty text.
func parseVersion(text string) (v leaseVersion, err error) {
	if text != "" {
		err = json.Unmarshal([]byte(text), &v)
	}
	return v, err
}

// entryOf converts a Lease to a cas.Entry. It leaves the server's clock reading unset.
func entryOf(l *coordinationv1.Lease) (cas.Entry, error) {
	if f, ok := l.Labels[formatLabel]; ok && f != formatVersion {
		return cas.Entry{}, fmt.Errorf("%w: the Lease %s has format %q, and this version of distmutex knows format %s; upgrade this program",
			cas.ErrBadRecord, l.Name, f, formatVersion)
	}
	e := cas.Entry{Data: []byte(l.Annotations[recordAnnotation]), Foreign: new(cas.Foreign)}
	term, _ := cas.TermOf(e.Data) // ignore a bad record, since package cas will report it
	v := leaseVersion{UID: l.UID, ResourceVersion: l.ResourceVersion, Stamp: term.Stamp, Transitions: valueOf(l.Spec.LeaseTransitions)}
	switch holder := valueOf(l.Spec.HolderIdentity); {
	case holder == "":
	case term.Owner != "" && !term.Foreign && strings.HasSuffix(holder, "_"+term.Owner):
		v.Shown = term.Owner
	default:
		spec, _ := json.Marshal(l.Spec) // encoding strings, numbers and MicroTimes can't fail
		*e.Foreign = cas.Foreign{
			Holder: holder, Stamp: string(l.UID) + string(spec), Length: time.Duration(valueOf(l.Spec.LeaseDurationSeconds)) * time.Second,
		}
	}
	const ours = 2 // this package sets two labels and two annotations
	v.Shared = e.Foreign.Holder != "" || l.Labels[creatorLabel] != creatorName ||
		len(l.Labels) > ours || len(l.Annotations) > ours || len(l.OwnerReferences) > 0 || len(l.Finalizers) > 0
	e.Version = v.String()
	return e, nil
}

// valueOf returns *p, or zero if p is nil.
func valueOf[T any](p *T) T { return *cmp.Or(p, new(T)) }

// fieldsToWrite returns the fields that a write sets. If old is zero, they are a whole new Lease.
// Otherwise they are a JSON merge patch, which the server accepts only if the Lease still has the
// version old.
func fieldsToWrite(key string, old leaseVersion, record []byte, term cas.Term, o *Options) *coordinationv1.Lease {
	l := &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{
		Name: LeaseName(key), UID: old.UID, ResourceVersion: old.ResourceVersion,
		Labels:      map[string]string{formatLabel: formatVersion},
		Annotations: map[string]string{keyAnnotation: url.PathEscape(key), recordAnnotation: string(record)},
	}}
	created := old == leaseVersion{}
	if created {
		l.Labels[creatorLabel] = creatorName
	}
	switch {
	case term.Owner == "":
		l.Spec.HolderIdentity = new("")
	case term.Foreign, term.Stamp == old.Stamp:
		// The write comes from a waiter or from Describe. Leave the spec alone, since client-go's
		// leader election would mistake a changed spec for a renewal.
	default:
		now := metav1.NowMicro()
		l.Spec.RenewTime = &now
		l.Spec.LeaseDurationSeconds = new(leaseSeconds(term, o.Skew))
		if old.Shown != term.Owner {
			l.Spec.HolderIdentity = new(o.Identity + "_" + term.Owner)
			l.Spec.AcquireTime = &now
			l.Spec.LeaseTransitions = new(max(old.Transitions+1, 0)) // restart at 0 on overflow
			if created {
				l.Spec.LeaseTransitions = new(int32(0))
			}
		}
	}
	return l
}

// leaseSeconds returns the Lease's leaseDurationSeconds: how long client-go's leader election waits
// after it has seen a renewal. It adds a second, because leader election compares renewTime in
// whole seconds, and so can miss a renewal that came up to a second later.
func leaseSeconds(term cas.Term, skew time.Duration) int32 {
	d := term.Length
	if term.Park > 0 {
		d = max(d, term.Park+time.Second+max(skew, 0))
	}
	return int32((d+time.Second-1)/time.Second) + 1
}
