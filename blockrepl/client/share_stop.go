package client

import "context"

// StopShareRequest is the body of POST /v1/volumes/{name}/share/stop.
type StopShareRequest struct {
	Disconnect bool `json:"disconnect,omitempty"`  // proceed although clients use the share, or may wait for it
	NoMajority bool `json:"no_majority,omitempty"` // proceed without a majority of the servers
	DryRun     bool `json:"dry_run,omitempty"`     // run the checks, and change nothing
}

// StartShareRequest is the body of POST /v1/volumes/{name}/share/start.
type StartShareRequest struct {
	// ClientsStopped says that the clients which the stop has disconnected have unmounted the share. It is needed if the
	// volume has changed since.
	ClientsStopped bool `json:"clients_stopped,omitempty"`
	NoWait         bool `json:"no_wait,omitempty"`     // do not wait until a gateway serves the share
	NoMajority     bool `json:"no_majority,omitempty"` // proceed without a majority of the servers
	DryRun         bool `json:"dry_run,omitempty"`     // run the checks, and change nothing
}

// StopShare takes a share off its gateway, and returns when the volume is free for a repair or a rollback. The share keeps
// its address, identity and secret.
func (c *Client) StopShare(ctx context.Context, volume string, q StopShareRequest) (ShareReport, error) {
	return command[ShareReport](ctx, c, volume, "share/stop", q)
}

// StartShare ends the stop of a share, and returns when a gateway serves it.
func (c *Client) StartShare(ctx context.Context, volume string, q StartShareRequest) (ShareReport, error) {
	return command[ShareReport](ctx, c, volume, "share/start", q)
}
