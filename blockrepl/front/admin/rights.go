package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// Comes from: gate.go, with a request's route, sender and needs. Does: has package access decide, and words the
// refusal. Goes to: the route's handler, or back to the client.

// AdminAdvice is the advice for a sender who lacks a right.
const AdminAdvice = "use an admin's certificate, which `blockrepl cert create --for-admin NAME` makes"

// Denial is a listener's reason for refusing the sender of a request, such as a certificate of another cluster.
type Denial struct {
	Text, Next string
	// Total refuses every request. Otherwise the Denial only words the refusals that the sender's role brings about.
	Total bool
}

func (e *Denial) Error() string { return e.Text }

type denialKey struct{}

// WithDenial returns a context whose request is refused for the reason e. The API does the refusing, so that it knows
// the outcome of every request.
func WithDenial(ctx context.Context, e *Denial) context.Context {
	return context.WithValue(ctx, denialKey{}, e)
}

// authorize returns nil if the sender of q may make the request.
func (d *API) authorize(ctx context.Context, q *Request) error {
	denial, _ := ctx.Value(denialKey{}).(*Denial)
	if denial != nil && denial.Total {
		return denial
	}
	volumes := make([]access.Volume, len(q.Volumes))
	for i, named := range q.Volumes {
		volumes[i] = d.volumeOf(ctx, named)
	}
	err := decide(q, volumes)
	if err != nil && denial != nil {
		return denial
	}
	return err
}

// volumeOf returns the volume that a request names, with its project. The cluster has no projects, so no volume
// belongs to one.
func (d *API) volumeOf(_ context.Context, n Named) access.Volume {
	return access.Volume{Name: cmp.Or(n.Name, n.UUID), New: n.Naming == NewName}
}

// hiddenError is access.ErrHidden for one of a request's volumes.
type hiddenError struct{ Named }

func (e hiddenError) Error() string {
	return fmt.Sprintf("volume %q: %v", cmp.Or(e.Name, e.UUID), access.ErrHidden)
}

// decide is the pure part of authorize. volumes has one element for each of q.Volumes.
func decide(q *Request, volumes []access.Volume) error {
	id := q.Identity
	if q.Server != "" && !id.Has(access.See) { // a stranger may reach no other server, not even for a route that is open here
		return access.Decide(id, access.See, access.Volume{})
	}
	for i, v := range volumes {
		if err := access.Decide(id, q.Route.Action, v); errors.Is(err, access.ErrHidden) {
			return hiddenError{q.Volumes[i]}
		} else if err != nil {
			return err
		}
	}
	if len(volumes) == 0 && !(q.Route.Filtered && id.Has(q.Route.Action)) {
		if err := access.Decide(id, q.Route.Action, access.Volume{}); err != nil {
			return err
		}
	}
	var first access.Volume
	if len(volumes) > 0 {
		first = volumes[0]
	}
	for _, right := range q.Rights {
		if err := access.Decide(id, right, first); err != nil {
			return err
		}
	}
	// A body that cannot be decoded here may name anything to a newer server, to which the request may be forwarded.
	if q.Route.needs.body != nil && id.Role != access.Admin {
		return q.undecoded
	}
	return nil
}

// deny answers a request that authorize has refused.
func (d *API) deny(w http.ResponseWriter, r *http.Request, q *Request) {
	err := q.Outcome.Denied
	if e, ok := errors.AsType[*Denial](err); ok {
		Refuse(w, e.Text, e.Next)
		return
	}
	if e, ok := errors.AsType[hiddenError](err); ok {
		refuse(w, fmt.Errorf("%w: server %s has no volume %q", server.ErrNotFound, d.server.ID(), cmp.Or(e.Name, e.UUID)))
		return
	}
	id := q.Identity
	viewer := id.Kind == access.Certificate && id.Role == access.Viewer && !id.Limited()
	switch {
	case !isType[*access.RefusedError](err):
		refuse(w, err)
	case viewer && r.Method == http.MethodGet:
		Refuse(w, fmt.Sprintf("the certificate of %s shows the status of volumes, and no more", id.Name), AdminAdvice)
	case viewer:
		Refuse(w, fmt.Sprintf("the certificate of %s is for viewing only", id.Name), AdminAdvice)
	default:
		Refuse(w, err.Error(), AdminAdvice)
	}
}
