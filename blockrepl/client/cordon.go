package client

import (
	"context"
	"time"
)

// Cordon says whether a server is closed to new copies. The zero value is an open server.
type Cordon struct {
	// Cordoned is set if the server gets only the copies and witnesses that are asked for by name.
	Cordoned bool `json:"cordoned,omitempty"`
	// MaintenanceUntil is zero unless the server is in maintenance. Until then it counts as cordoned, hands over the
	// volumes that it leads, and is not replaced while it is away.
	MaintenanceUntil time.Time `json:"maintenance_until,omitzero"`
}

// InMaintenance reports whether the server was in maintenance when it was described.
func (c Cordon) InMaintenance() bool { return !c.MaintenanceUntil.IsZero() }

// Closed reports whether the server gets only the copies that are asked for by name, for either reason.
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
	Servers []string `json:"servers,omitempty"`
	// All selects every server that is no door, in place of Servers. It only begins or ends their maintenance.
	All bool `json:"all,omitempty"`
	// MaintenanceSeconds begins a maintenance of that length, or changes its end. 0 sets a cordon without an end.
	MaintenanceSeconds int64 `json:"maintenance_seconds,omitempty"`
	Undo               bool  `json:"undo,omitempty"`        // ends the cordon and the maintenance
	NoMajority         bool  `json:"no_majority,omitempty"` // proceed without a majority of the servers
	DryRun             bool  `json:"dry_run,omitempty"`
	// AcceptOutage begins a maintenance even if volumes would stop with the servers. Otherwise that is refused, except
	// with All. Servers of 0.4.0 do not check that, and reject the field.
	AcceptOutage bool `json:"accept_outage,omitempty"`
}

// CordonReport is the response to a CordonRequest.
type CordonReport struct {
	Servers []ServerCordon `json:"servers"` // the selected ones, as they are afterwards
	// Ignoring lists the running servers of 0.3.0, which know no cordons.
	Ignoring []string `json:"ignoring,omitempty"`
	// Stopping lists the volumes that will stop with the servers, which AcceptOutage has allowed.
	Stopping []string `json:"stopping,omitempty"`
}

// ServerCordon is the Cordon of a server.
type ServerCordon struct {
	Server string `json:"server"`
	Cordon
}

// Cordon closes servers to new copies, or opens them. They need not run. It returns without waiting for masters to leave.
func (c *Client) Cordon(ctx context.Context, q CordonRequest) (CordonReport, error) {
	return post[CordonReport](ctx, c, "/v1/cordon", q)
}
