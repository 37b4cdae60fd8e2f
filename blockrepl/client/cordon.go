package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Cordon says whether a server is closed to new copies. The zero value is an open server.
type Cordon struct {
	// Cordoned is set if automatic placement skips the server. The server still gets the copies and witnesses that a
	// command assigns to it by name.
	Cordoned bool `json:"cordoned,omitempty"`
	// MaintenanceUntil is zero unless the server is in maintenance. Until that time the server counts as cordoned,
	// hands over its masterships, and is not replaced while it is down.
	MaintenanceUntil time.Time `json:"maintenance_until,omitzero"`
}

// InMaintenance reports whether the server was in maintenance when this status was taken.
func (c Cordon) InMaintenance() bool { return !c.MaintenanceUntil.IsZero() }

// Closed reports whether automatic placement skips the server, because it is cordoned or in maintenance.
func (c Cordon) Closed() bool { return c.Cordoned || c.InMaintenance() }

// Text describes the cordon for people, or returns "" for an open server.
func (c Cordon) Text() string {
	maintenance := "in maintenance until " + FormatTime(c.MaintenanceUntil)
	switch {
	case c.Cordoned && c.InMaintenance():
		return "cordoned, and " + maintenance
	case c.Cordoned:
		return "cordoned"
	case c.InMaintenance():
		return maintenance
	}
	return ""
}

// MaintenanceMax bounds CordonRequest.MaintenanceSeconds.
const MaintenanceMax = 90 * 24 * time.Hour

// CordonRequest is the body of POST /v1/cordon.
type CordonRequest struct {
	Servers []string `json:"servers,omitempty"` // the ids of the servers; needed unless All is set
	// All selects every server except the doors (proxies), in place of Servers. It can only begin or end a
	// maintenance, not set a cordon.
	All bool `json:"all,omitempty"`
	// MaintenanceSeconds begins a maintenance of that length, or changes its end. 0 sets a cordon without an end.
	MaintenanceSeconds int64 `json:"maintenance_seconds,omitempty"`
	Undo               bool  `json:"undo,omitempty"`        // ends the cordon and the maintenance
	NoMajority         bool  `json:"no_majority,omitempty"` // proceed without a majority of the servers
	DryRun             bool  `json:"dry_run,omitempty"`     // run the checks, and change nothing
	// AcceptOutage begins a maintenance even if some volumes would become unavailable while the servers are down.
	// Without it or All, such a request is refused. Servers of release 0.4.0 do not check for an outage, and reject
	// this field.
	AcceptOutage bool `json:"accept_outage,omitempty"`
	// Undrain makes Undo also end the drains of the named servers, as `blockrepl server uncordon` does.
	Undrain bool `json:"undrain,omitempty"`
}

// CordonReport is the response to a CordonRequest.
type CordonReport struct {
	Servers []ServerCordon `json:"servers"` // the selected servers, with their new state
	// Ignoring lists the running servers that will ignore the cordon, because they run release 0.3.0.
	Ignoring []string `json:"ignoring,omitempty"`
	// Stopping lists the volumes that will be unavailable while the servers are down, which AcceptOutage has allowed.
	Stopping []string `json:"stopping,omitempty"`
	// SharesLeft lists the shares that gateways on these servers still hold, because no other gateway has taken them.
	SharesLeft []string `json:"shares_left,omitempty"`
	// Undrained lists the servers whose drain the request has ended.
	Undrained []string `json:"undrained,omitempty"`
}

// ServerCordon names a server, and says whether it is closed to new copies.
type ServerCordon struct {
	Server string `json:"server"` // the server's id
	Cordon
}

// Cordon closes servers to new copies, or opens them again. The servers need not be running. It does not wait for them
// to hand over their masterships.
func (c *Client) Cordon(ctx context.Context, q CordonRequest) (CordonReport, error) {
	r, err := post[CordonReport](ctx, c, "/v1/cordon", q)
	if e, ok := errors.AsType[*CommandError](err); !ok || !q.Undo || !e.lacksField("undrain") {
		return r, err
	}
	// A server of release 0.5.0 leaves the drains to its client.
	st, err := c.ClusterStatus(ctx, "")
	if err != nil {
		return r, err
	}
	q.Undrain = false
	r, err = post[CordonReport](ctx, c, "/v1/cordon", q)
	if err == nil {
		r.Undrained, err = q.EndDrains(ctx, st.Servers, c.Drain)
	}
	return r, err
}

// EndDrains is the step that Undrain asks for. It calls drain for each named server that is being drained, unless q is a
// dry run, and returns those servers. An error has CodeIncomplete, because the cordons have ended before.
func (q *CordonRequest) EndDrains(ctx context.Context, servers []ServerStatus, drain func(context.Context, DrainRequest) (MoveReport, error)) (ended []string, err error) {
	for _, s := range servers {
		if !s.Draining || !slices.Contains(q.Servers, s.Server) {
			continue
		}
		if !q.DryRun {
			if _, err := drain(ctx, DrainRequest{Server: s.Server, Undo: true}); err != nil {
				return ended, &CommandError{Code: CodeIncomplete, Text: fmt.Sprintf("%s is still being drained: %v", s.Server, err)}
			}
		}
		ended = append(ended, s.Server)
	}
	return ended, nil
}
