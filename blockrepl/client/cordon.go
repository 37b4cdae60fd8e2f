package client

import (
	"context"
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
	// Without it or All, such a request is refused.
	AcceptOutage bool `json:"accept_outage,omitempty"`
	// Undrain makes Undo also end the drains of the named servers, as `blockrepl server uncordon` does.
	Undrain bool `json:"undrain,omitempty"`
}

// CordonReport is the response to a CordonRequest.
type CordonReport struct {
	Servers []ServerCordon `json:"servers"` // the selected servers, with their new state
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
	return post[CordonReport](ctx, c, "/v1/cordon", q)
}
