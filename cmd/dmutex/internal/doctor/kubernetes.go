package doctor

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"k8s.io/client-go/rest"
)

// Kubernetes checks the API server, and the user's rights on the Leases of a namespace. lease names
// the Lease that doctor itself takes.
func Kubernetes(ctx context.Context, config *rest.Config, namespace, lease, name string) []Finding {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	a := &kubernetesChecker{serverFindings: serverFindings{name: name}, config: config}
	var version struct{ GitVersion string }
	var err error
	if a.client, err = rest.HTTPClientFor(config); err == nil {
		err = a.measureLatency(ctx, maxHealthyLatency, func(ctx context.Context) error { return a.call(ctx, http.MethodGet, "version", nil, &version) })
	}
	if err != nil {
		a.addUnusable(err)
		return a.findings
	}
	a.checkDateHeader(a.sentAt, a.dateHeader)
	a.add(Healthy, "is in the cluster at %s, with Kubernetes %s", a.host, version.GitVersion)
	a.checkRights(ctx, namespace, lease)
	return a.findings
}

type kubernetesChecker struct {
	serverFindings
	config *rest.Config
	client *http.Client

	// These describe the last call.
	host       string
	sentAt     time.Time
	dateHeader string
}

// call exchanges JSON with the server. It avoids client-go's typed clients, which would link every
// API group into dmutex.
func (a *kubernetesChecker) call(ctx context.Context, method, path string, body []byte, result any) error {
	base, _, err := rest.DefaultServerUrlFor(a.config)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, method, base.JoinPath(path).String(), bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	a.host, a.sentAt = base.Host, time.Now()
	reply, err := a.client.Do(request)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	if a.dateHeader = reply.Header.Get("Date"); reply.StatusCode/100 != 2 {
		return fmt.Errorf("%s answers %s", a.host, reply.Status)
	}
	return json.NewDecoder(io.LimitReader(reply.Body, 1<<20)).Decode(result)
}

// checkRights asks the server which verbs the user is allowed. Every user may ask that.
func (a *kubernetesChecker) checkRights(ctx context.Context, namespace, lease string) {
	denied, err := a.deniedVerbs(ctx, namespace, lease)
	if err != nil {
		a.add(Unknown, "does not tell this user's rights: %v", err)
		return
	}
	lost := map[string]string{"watch": "waiters poll", "list": "dmutex list fails", "delete": "unused Leases stay"}
	blocks := func(verb string) bool { return lost[verb] == "" }
	const cure = "bind the Role of doc/stores/kubernetes.md to this user"
	if len(denied) == 0 {
		a.add(Healthy, "gives this user all rights that locks need")
		return
	}
	if !slices.ContainsFunc(denied, blocks) {
		for _, verb := range denied {
			a.add(AtRisk, "does not let this user %s leases, so %s: %s", verb, lost[verb], cure)
			a.findings[len(a.findings)-1].loggedByBackend = true
		}
		return
	}
	// The user may have rights only on specific Leases. doctor does not lock such a Lease unless
	// --lock names it, since a cron job that found the Lease held would be skipped.
	if named := a.leasesNamedInRoles(ctx, namespace); len(named) > 0 {
		if denied, err := a.deniedVerbs(ctx, namespace, named[0]); err == nil && !slices.ContainsFunc(denied, blocks) {
			a.add(Unknown, "lets this user take only some Leases (%s), so no lock was tried: name one with --lock", strings.Join(named, ", "))
			a.findings[len(a.findings)-1].testLockDenied = true
			return
		}
	}
	a.addBlocking(AtRisk, "does not let this user %s leases: %s", strings.Join(denied, ", "), cure)
}

// deniedVerbs returns the verbs that the user needs for locking one Lease, but is denied.
func (a *kubernetesChecker) deniedVerbs(ctx context.Context, namespace, lease string) (verbs []string, err error) {
	for _, verb := range []string{"get", "create", "patch", "watch", "list", "delete"} {
		name := lease
		if verb == "create" || verb == "list" { // these requests name no Lease
			name = ""
		}
		allowed, err := a.allows(ctx, namespace, verb, name)
		if err == nil && !allowed && verb == "patch" {
			allowed, err = a.allows(ctx, namespace, "update", name)
		}
		if err != nil {
			return nil, err
		}
		if !allowed {
			verbs = append(verbs, verb)
		}
	}
	return verbs, nil
}

func (a *kubernetesChecker) allows(ctx context.Context, namespace, verb, lease string) (bool, error) {
	var review struct{ Status struct{ Allowed bool } }
	err := a.call(ctx, http.MethodPost, "apis/authorization.k8s.io/v1/selfsubjectaccessreviews", fmt.Appendf(nil,
		`{"spec": {"resourceAttributes": {"group": "coordination.k8s.io", "resource": "leases", "namespace": %q, "verb": %q, "name": %q}}}`,
		namespace, verb, lease), &review)
	return review.Status.Allowed, err
}

// leasesNamedInRoles returns the names of the Leases that the user's Roles list. The result is
// incomplete if the server does not report all rules.
func (a *kubernetesChecker) leasesNamedInRoles(ctx context.Context, namespace string) (names []string) {
	var review struct {
		Status struct {
			ResourceRules []struct{ Resources, ResourceNames []string }
		}
	}
	_ = a.call(ctx, http.MethodPost, "apis/authorization.k8s.io/v1/selfsubjectrulesreviews", fmt.Appendf(nil, `{"spec": {"namespace": %q}}`, namespace), &review)
	for _, rule := range review.Status.ResourceRules {
		if slices.Contains(rule.Resources, "leases") {
			names = append(names, rule.ResourceNames...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
