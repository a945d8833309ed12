package kubernetes

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	authorizationv1 "k8s.io/api/authorization/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// check implements Backend.Check by running the self-test of package cas. Ordinary locking skips
// that test, since the API server is known to honor the conditions of writes. A Role that allows
// only Leases with certain names forbids the test's requests. In that case check instead asks the
// server whether the user may lock any of the named Leases.
func (s *store) check(ctx context.Context) error {
	tested, err := cas.New(s, &cas.Options{Timeout: s.opts.Timeout, Retain: -1})
	if err != nil {
		return err
	}
	err = tested.Check(ctx)
	if apierrors.IsForbidden(err) && !errors.Is(err, backend.ErrFull) && s.mayLockNamedLease(ctx) {
		return nil
	}
	if e, ok := err.(*backend.Error); ok {
		return e.Err // the caller adds the operation and the node
	}
	return err
}

func (s *store) mayLockNamedLease(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, s.opts.Timeout)
	defer cancel()
	question, _ := json.Marshal(authorizationv1.SelfSubjectRulesReview{Spec: authorizationv1.SelfSubjectRulesReviewSpec{Namespace: s.namespace}})
	r := s.rest.Post().AbsPath("/apis/authorization.k8s.io/v1/selfsubjectrulesreviews").
		SetHeader("Content-Type", "application/json").Body(question).MaxRetries(0)
	review, _, err := sendRequest[authorizationv1.SelfSubjectRulesReview](ctx, s.client, "", r)
	return err == nil && rulesAllowNamedLease(review.Status.ResourceRules)
}

// rulesAllowNamedLease reports whether rules name a Lease that the user may get and change. The
// user need not be allowed to create the Lease, since a chart may have done that.
func rulesAllowNamedLease(rules []authorizationv1.ResourceRule) bool {
	has := func(list []string, item string) bool {
		return slices.Contains(list, item) || slices.Contains(list, "*")
	}
	allow := func(verb, name string) bool {
		return slices.ContainsFunc(rules, func(r authorizationv1.ResourceRule) bool {
			coversLeases := has(r.APIGroups, coordinationv1.GroupName) && has(r.Resources, "leases")
			coversName := len(r.ResourceNames) == 0 || slices.Contains(r.ResourceNames, name)
			return coversLeases && coversName && has(r.Verbs, verb)
		})
	}
	return slices.ContainsFunc(rules, func(r authorizationv1.ResourceRule) bool {
		return has(r.APIGroups, coordinationv1.GroupName) &&
			slices.ContainsFunc(r.ResourceNames, func(name string) bool {
				return allow("get", name) && (allow("patch", name) || allow("update", name))
			})
	})
}
