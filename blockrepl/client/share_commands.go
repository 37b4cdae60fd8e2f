package client

import (
	"context"
	"net/http"
	"net/netip"
	"slices"
)

// SharesPath is the route that lists the shares.
const SharesPath = "/v1/shares"

// ShareClientPrefix begins the client name (ExportName.Client) under which a gateway attaches a volume. While a volume
// has a share, no client with another name may write to it.
const ShareClientPrefix = "share/"

// AnySharePort, as ShareSpec.Port of a new share, asks the cluster for a free port from SharePortFirst to SharePortLast.
// Only admins may name a port outside that range.
const (
	AnySharePort   = -1
	SharePortFirst = 20500
	SharePortLast  = 28691
)

// ShareList is the response to GET /v1/shares.
type ShareList struct {
	Shares []ShareStatus `json:"shares"` // by name
	// Dormant lists the shares that restored volumes and standbys had where they came from, and those of superseded
	// volumes. Nobody serves them. To serve one, create it. Keep its serial, target and address only if all its
	// clients and the other site's gateways are stopped.
	Dormant []Share `json:"dormant,omitempty"`
	// Incomplete says why the list may be out of date, and which servers to start, or is "".
	Incomplete string `json:"incomplete,omitempty"`
}

// CreateShareRequest describes a new share. Repeating a request that has succeeded changes
// nothing, and succeeds again.
type CreateShareRequest struct {
	ShareSpec
	Secret ShareSecret `json:"secret,omitzero"` // the credentials with which initiators log in
	// Serial and Target give the share the identity of an earlier share, so that its clients recognize it. The cluster
	// chooses them if they are empty.
	Serial string `json:"serial,omitempty"`
	Target string `json:"target,omitempty"`
	// ClientsStopped says that the clients of the earlier share with this Serial or Target have unmounted it. It is
	// needed with any Serial, and with the Target of an earlier share.
	ClientsStopped bool `json:"clients_stopped,omitempty"`
	// NoWait returns once the cluster has stored the share. Otherwise the server waits until a gateway serves the share,
	// and removes the share again if none does.
	NoWait     bool `json:"no_wait,omitempty"`
	NoMajority bool `json:"no_majority,omitempty"` // proceed without a majority of the servers
	DryRun     bool `json:"dry_run,omitempty"`     // run the checks, and change nothing
}

// SetShareRequest changes a share. A field that is nil stays as it is. A list replaces
// the whole list, and an empty Secret removes the secret.
type SetShareRequest struct {
	Allow        *[]netip.Prefix `json:"allow,omitempty"`          // only a share with a Port may have an empty list
	RootSquash   *bool           `json:"root_squash,omitempty"`    // NFS: a client's root is treated as nobody
	Rules        *[]string       `json:"rules,omitempty"`          // NFS: all rules, such as 10.0.1.0/24=ro
	LookUpGroups *bool           `json:"look_up_groups,omitempty"` // NFS: the gateway takes a user's groups from its own host
	Initiators   *[]string       `json:"initiators,omitempty"`     // the IQNs or NQNs that may log in
	Secret       *ShareSecret    `json:"secret,omitempty"`         // the credentials with which initiators log in
	NoMajority   bool            `json:"no_majority,omitempty"`    // proceed without a majority of the servers
	DryRun       bool            `json:"dry_run,omitempty"`        // run the checks, and change nothing

	LeaseSeconds *int `json:"lease_seconds,omitempty"` // NFS: 10 to 600, or 0 for 90
}

// Settings returns the body of the PATCH that makes this change.
func (q *SetShareRequest) Settings() ShareSettings {
	s := ShareSettings{RootSquash: q.RootSquash, LookUpGroups: q.LookUpGroups, Initiators: orZero(q.Initiators), Secret: q.Secret, LeaseSeconds: q.LeaseSeconds}
	if q.Allow != nil { // a nil list would mean no change
		s.Allow = append([]netip.Prefix{}, *q.Allow...)
	}
	if q.Rules != nil {
		s.Rules = append([]string{}, *q.Rules...)
	}
	return s
}

// MoveShareRequest is the body of POST /v1/volumes/{name}/share/move.
type MoveShareRequest struct {
	To     string `json:"to,omitempty"`      // the name of a gateway; "" lets the cluster choose another one
	DryRun bool   `json:"dry_run,omitempty"` // run the checks, and change nothing
}

// RemoveShareRequest has the flags of DeleteShare.
type RemoveShareRequest struct {
	Disconnect bool `json:"disconnect,omitempty"`  // proceed although clients use the share, or may wait for it
	NoMajority bool `json:"no_majority,omitempty"` // proceed without a majority of the servers
	DryRun     bool `json:"dry_run,omitempty"`     // run the checks, and change nothing
}

// ShareReport is the response to a command that creates, changes, moves or removes a share.
type ShareReport struct {
	ShareStatus
	Already  bool     `json:"already,omitempty"`  // the share was as the command asks, so nothing has changed
	Warnings []string `json:"warnings,omitempty"` // what the operator should know, as texts for people
}

// Able returns the names of the gateways that could serve the share.
func (s *ShareStatus) Able() (names []string) {
	for _, g := range s.Gateways {
		if g.Obstacle == "" {
			names = append(names, g.Name)
		}
	}
	return names
}

// Equal reports whether two specs say the same.
func (s *ShareSpec) Equal(o *ShareSpec) bool {
	return s.Kind == o.Kind && s.Address == o.Address && s.Port == o.Port && slices.Equal(s.Allow, o.Allow) && s.RootSquash == o.RootSquash &&
		slices.Equal(s.Rules, o.Rules) && s.LookUpGroups == o.LookUpGroups &&
		s.FileSystem == o.FileSystem && s.Encrypted == o.Encrypted && slices.Equal(s.Initiators, o.Initiators) && s.BlockSize == o.BlockSize &&
		s.LeaseSeconds == o.LeaseSeconds
}

// Equal reports whether two shares are the same. Either may be nil.
func (s *Share) Equal(o *Share) bool {
	if s == nil || o == nil {
		return s == o
	}
	return s.Volume == o.Volume && s.VolumeID == o.VolumeID && s.ShareSpec.Equal(&o.ShareSpec) && s.Serial == o.Serial && s.Target == o.Target &&
		s.Authenticated == o.Authenticated
}

// NarrowShares drops the shares of the volumes that s.ClusterVolumes lacks. It replaces the lists, and does not modify
// them.
func (s *ClusterStatus) NarrowShares() {
	if len(s.Shares)+len(s.DormantShares) == 0 {
		return
	}
	listed := map[string]bool{}
	for i := range s.ClusterVolumes {
		listed[s.ClusterVolumes[i].UUID] = true
	}
	s.Shares = slices.DeleteFunc(slices.Clone(s.Shares), func(share ShareStatus) bool { return !listed[share.VolumeID] })
	s.DormantShares = slices.DeleteFunc(slices.Clone(s.DormantShares), func(share Share) bool { return !listed[share.VolumeID] })
}

// Shares lists the shares of the volumes that the caller may see.
func (c *Client) Shares(ctx context.Context) (ShareList, error) {
	return get[ShareList](ctx, c, SharesPath)
}

// Share returns the share of a volume. The error has CodeNotFound if the volume has none.
func (c *Client) Share(ctx context.Context, volume string) (ShareStatus, error) {
	return get[ShareStatus](ctx, c, volumePath(volume, "share"))
}

// CreateShare gives a volume a share.
func (c *Client) CreateShare(ctx context.Context, volume string, q CreateShareRequest) (ShareReport, error) {
	query := map[string]bool{"exists_ok": true, "no_wait": q.NoWait, "clients_stopped": q.ClientsStopped, "no_majority": q.NoMajority, "dry_run": q.DryRun}
	q.NoWait, q.ClientsStopped, q.NoMajority, q.DryRun = false, false, false, false
	return c.sendShare(ctx, http.MethodPut, volume, q, query)
}

// SetShare changes who may use a share. The server waits until the gateway has applied the change.
func (c *Client) SetShare(ctx context.Context, volume string, q SetShareRequest) (ShareReport, error) {
	return c.PatchShare(ctx, volume, q.Settings(), ShareFlags{NoMajority: q.NoMajority, DryRun: q.DryRun})
}

// MoveShare hands a share to another gateway, and returns when that gateway serves it.
func (c *Client) MoveShare(ctx context.Context, volume string, q MoveShareRequest) (ShareReport, error) {
	return c.shareCommand(ctx, volume, "move", q)
}

func (c *Client) shareCommand(ctx context.Context, volume, verb string, q any) (ShareReport, error) {
	return command[ShareReport](ctx, c, volume, "share/"+verb, q)
}
