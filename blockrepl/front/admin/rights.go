package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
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
	err := decide(q, func(i int) (access.Volume, error) { return d.volumeOf(ctx, q, i) })
	if err != nil && denial != nil {
		return denial
	}
	return err
}

// hiddenError means that one of a request's volumes is outside the sender's projects, or does not exist.
type hiddenError struct{ operation.Named }

func (e hiddenError) Error() string {
	return fmt.Sprintf("volume %q: %v", cmp.Or(e.Name, e.UUID), access.ErrHidden)
}

// decide is the pure part of authorize. volumeOf looks up the element of q.Volumes with that index.
func decide(q *Request, volumeOf func(int) (access.Volume, error)) error {
	id := q.Identity
	if q.Server != "" && !id.Has(access.See) { // a stranger may reach no other server, not even for a route that is open here
		return access.Decide(id, access.See, access.Volume{})
	}
	var first access.Volume
	wholeCluster := len(q.Volumes) == 0
	for i, named := range q.Volumes {
		if named.Naming == operation.Archived { // only the handler can find a backup, among those that the sender may see
			wholeCluster = true
			continue
		}
		v, err := volumeOf(i)
		if err == nil {
			err = access.Decide(id, q.Route.Action, v)
		}
		if errors.Is(err, access.ErrHidden) {
			return hiddenError{named}
		} else if err != nil {
			return err
		}
		first = cmp.Or(first, v)
	}
	if wholeCluster && !(q.Route.Filtered && id.Has(q.Route.Action)) {
		if err := access.Decide(id, q.Route.Action, access.Volume{}); err != nil {
			return err
		}
	}
	for _, right := range q.Rights {
		if err := access.Decide(id, right, first); err != nil {
			return err
		}
	}
	// A body that cannot be decoded here may name anything to a newer server, to which the request may be forwarded.
	if q.Route.Needs.Body != nil && id.Role != access.Admin {
		return q.undecoded
	}
	return nil
}

// deny returns the answer to a request that authorize has refused.
func deny(q *Request, method string) (any, error) {
	err := q.Outcome.Denied
	if e, ok := errors.AsType[*Denial](err); ok {
		return nil, &operation.Failure{Status: http.StatusForbidden,
			Body: client.CommandError{Text: e.Text, Next: e.Next, Code: client.CodeRefused, Cause: client.CauseForbidden, Permanent: e.Total}}
	}
	if e, ok := errors.AsType[hiddenError](err); ok {
		return answerAbsent(q.Route, e.Named)
	}
	id := q.Identity
	viewer := id.Kind == access.Certificate && id.Role == access.Viewer && !id.Limited()
	refused, ok := errors.AsType[*access.RefusedError](err)
	if !ok {
		return nil, err
	}
	e := client.CommandError{Text: err.Error(), Next: AdminAdvice, Code: client.CodeRefused, Cause: client.CauseForbidden, LacksRight: string(refused.Action)}
	switch {
	case viewer && method == http.MethodGet:
		e.Text = fmt.Sprintf("the certificate of %s shows the status of volumes, and no more", id.Name)
	case viewer:
		e.Text = fmt.Sprintf("the certificate of %s is for viewing only", id.Name)
	case refused.Volume.New && id.Has(refused.Action):
		e.Next = "choose a name that matches a pattern in `" + finding.Run("project list").Text + "`"
	case id.Limited():
		e.Next = operation.AskAnAdmin
	}
	return nil, &operation.Failure{Status: http.StatusForbidden, Body: e}
}

// answerAbsent answers a sender who is limited to projects, and has named a volume that is not in them. It is the only
// answer to such a request, so the sender cannot tell a foreign volume from one that does not exist.
func answerAbsent(route *operation.Route, n operation.Named) (any, error) {
	if route.Absent != nil {
		return route.Absent, nil
	}
	kind := "volume"
	if n.Naming == operation.Removed {
		kind = "removed volume"
	}
	text := fmt.Sprintf("there is no %s %.80q", kind, cmp.Or(n.Name, n.UUID))
	if n.Name != "" && n.UUID != "" {
		text += fmt.Sprintf(" with the uuid %.40q", n.UUID)
	}
	return nil, &operation.Failure{Status: http.StatusNotFound,
		Body: client.CommandError{Text: text, Next: "see `" + finding.Run("volume list").Text + "`", Code: client.CodeNotFound, Cause: client.CauseNotFound}}
}
