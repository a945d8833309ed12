package kubernetes

import (
	"context"
	"encoding/json"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
)

// write stores the result of fieldsToWrite. It creates the Lease, or patches it if it exists. If
// the user may not patch, write updates the Lease instead. A Role made for client-go's leader
// election may lack patch, since leader election uses only update.
func (s *store) write(ctx context.Context, key string, exists bool, body []byte) (*coordinationv1.Lease, error) {
	if !exists {
		return s.submit(ctx, key, "POST", runtime.ContentTypeJSON, body)
	}
	if s.useUpdate.Load() {
		if l, err := s.update(ctx, key, body); !isRBACDenial(err) {
			return l, err
		}
		s.useUpdate.Store(false)
	}
	l, err := s.submit(ctx, key, "PATCH", string(types.MergePatchType), body)
	if isRBACDenial(err) {
		if l, err := s.update(ctx, key, body); !isRBACDenial(err) {
			s.useUpdate.Store(true)
			return l, err
		}
	}
	return l, err
}

// update reads the Lease, applies a merge patch to its raw JSON, and writes it back. Working on the
// JSON preserves the fields that this version of client-go does not know. The resourceVersion and
// the UID in the patch make the write conditional. The UID also prevents the write from recreating
// a deleted Lease.
func (s *store) update(ctx context.Context, key string, patch []byte) (*coordinationv1.Lease, error) {
	present, _, err := sendRequest[runtime.Unknown](ctx, s.client, key, s.leaseRequest("GET").Name(LeaseName(key)))
	if err != nil {
		return nil, err
	}
	return s.submit(ctx, key, "PUT", runtime.ContentTypeJSON, applyMergePatch(present.Raw, patch))
}

func (s *store) submit(ctx context.Context, key, method, contentType string, body []byte) (*coordinationv1.Lease, error) {
	r := s.leaseRequest(method).SetHeader("Content-Type", contentType).Param("fieldManager", creatorName).Body(body)
	if method != "POST" {
		r = r.Name(LeaseName(key))
	}
	l, _, err := sendRequest[coordinationv1.Lease](ctx, s.client, key, r)
	return l, err
}

// applyMergePatch applies a JSON merge patch (RFC 7386) that removes no field.
func applyMergePatch(target, patch json.RawMessage) json.RawMessage {
	var fields, changes map[string]json.RawMessage
	if json.Unmarshal(target, &fields) != nil || json.Unmarshal(patch, &changes) != nil || fields == nil {
		return patch
	}
	for name, value := range changes {
		fields[name] = applyMergePatch(fields[name], value)
	}
	merged, _ := json.Marshal(fields) // encoding can't fail, since all values were just decoded
	return merged
}
