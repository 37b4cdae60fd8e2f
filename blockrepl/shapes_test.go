package blockrepl

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Door is a server's admin handler. Package admin imports this one, so an external test sets NewDoor
// (door_test.go).
type Door interface {
	http.Handler
	Volume(ctx context.Context, name string) (client.VolumeStatus, bool)
}

// Refill is a refill.Service, which these tests cannot import either.
type Refill interface {
	CreatePartial(context.Context, *Volume, *client.CloneRequest, VolumeOptions) (client.CloneReport, error)
	CopyPart(context.Context, *Volume, *client.FillRequest) (client.FillReport, error)
	FromArchive(context.Context, *Volume, client.FromArchiveRequest) (client.FromArchiveReport, error)
	RollBack(context.Context, *Volume, client.RollbackRequest) (client.RollbackReport, error)
}

var (
	NewDoor   func(*Server) Door
	NewRefill func(*Server) Refill
	Init      func(context.Context, *Volume, client.InitRequest) (client.InitReport, error)
)

// The shapes that nearly every test here asks a status for.
type VolumeStatus = client.VolumeStatus

const (
	StateHealthy   = client.StateHealthy
	StateDegraded  = client.StateDegraded
	StateSuspended = client.StateSuspended
	StateDiverged  = client.StateDiverged
	StateFailed    = client.StateFailed
)

// command has a server's door carry a command out, as the program does.
func command[Report any](ctx context.Context, v *Volume, what, body string) (report Report, err error) {
	rec := httptest.NewRecorder()
	NewDoor(v.s).ServeHTTP(rec, httptest.NewRequestWithContext(ctx, http.MethodPost, "/v1/volumes/"+v.Name()+"/"+what, strings.NewReader(body)))
	if rec.Code == http.StatusOK {
		err = json.Unmarshal(rec.Body.Bytes(), &report)
		return report, err
	}
	refusal := new(client.CommandError)
	return report, errors.Join(json.Unmarshal(rec.Body.Bytes(), refusal), refusal)
}
