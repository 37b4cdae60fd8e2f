package client

import (
	"context"
	"net/http"
	"net/netip"
	"time"
)

// ShareSettings is the body of PUT and PATCH /v1/volumes/{name}/share. A field that is left out has its default in a PUT,
// and stays as it is in a PATCH. A PATCH may repeat a fixed field, but not change it. The answer of a GET is a valid body.
type ShareSettings struct {
	Volume     string       `json:"volume,omitempty"`      // if given, it must be the volume's name
	Kind       ShareKind    `json:"kind,omitempty"`        // fixed; a PUT needs it
	Address    netip.Prefix `json:"address,omitzero"`      // fixed: the floating address, such as 10.0.0.200/24
	Port       int          `json:"port,omitempty"`        // fixed: for NFS in Kubernetes, in place of an address; -1 is any free port
	FileSystem string       `json:"file_system,omitempty"` // fixed: for NFS, "ext4" (the default) or "xfs"
	Encrypted  *bool        `json:"encrypted,omitempty"`   // fixed: the file system of a share with a port is inside LUKS
	BlockSize  int          `json:"block_size,omitempty"`  // fixed: for iSCSI and NVMe, 512 (the default) or 4096
	Serial     string       `json:"serial,omitempty"`      // fixed: 32 hexadecimal digits; by default the cluster chooses them
	Target     string       `json:"target,omitempty"`      // fixed: the IQN or NQN; by default the cluster chooses it

	Allow        []netip.Prefix `json:"allow,omitzero"`           // NFS: all networks that may mount the share; read back in sorted order
	RootSquash   *bool          `json:"root_squash,omitempty"`    // NFS: a client's root is treated as nobody
	Rules        []string       `json:"rules,omitzero"`           // NFS: all rules, such as 10.0.1.0/24=ro; read back in sorted order
	LookUpGroups *bool          `json:"look_up_groups,omitempty"` // NFS: the gateway takes a user's groups from its own host
	Initiators   []string       `json:"initiators,omitzero"`      // all names that may log in; read back sorted, and IQNs in lower case
	Secret       *ShareSecret   `json:"secret,omitempty"`         // write-only; an empty one removes the secret

	LeaseSeconds *int `json:"lease_seconds,omitempty"` // NFS: how long a silent client keeps its locks; 10 to 600, or 0 for 90

	VolumeID       string         `json:"volume_id,omitempty"`       // read-only, and ignored
	Authenticated  bool           `json:"authenticated,omitempty"`   // read-only, and ignored
	State          ShareState     `json:"state,omitempty"`           // read-only, and ignored
	Reason         string         `json:"reason,omitempty"`          // read-only, and ignored
	Gateway        string         `json:"gateway,omitempty"`         // read-only, and ignored
	Since          time.Time      `json:"since,omitzero"`            // read-only, and ignored
	Clients        []netip.Addr   `json:"clients,omitempty"`         // read-only, and ignored
	AwaitedClients []netip.Addr   `json:"awaited_clients,omitempty"` // read-only, and ignored
	ClientsUnknown bool           `json:"clients_unknown,omitempty"` // read-only, and ignored
	Stranger       string         `json:"stranger,omitempty"`        // read-only, and ignored
	Gateways       []ShareGateway `json:"gateways,omitempty"`        // read-only, and ignored
	Space          *ShareSpace    `json:"space,omitempty"`           // read-only, and ignored
	Notices        []ShareNotice  `json:"notices,omitempty"`         // read-only, and ignored
	Incomplete     string         `json:"incomplete,omitempty"`      // read-only, and ignored
	Already        bool           `json:"already,omitempty"`         // read-only, and ignored
	Warnings       []string       `json:"warnings,omitempty"`        // read-only, and ignored
}

// ShareFlags are the parameters of PutShare and PatchShare.
type ShareFlags struct {
	NoWait         bool // for PutShare: do not wait until a gateway serves the new share
	ClientsStopped bool // for PutShare, as in CreateShareRequest
	NoMajority     bool // proceed without a majority of the servers
	DryRun         bool // run the checks, and change nothing
}

// GetShare returns a volume's share. Unlike Share, it fails with CauseUnavailable if the server may have missed changes.
func (c *Client) GetShare(ctx context.Context, volume string) (ShareStatus, error) {
	status, err := c.Share(ctx, volume)
	if err == nil && status.Incomplete != "" {
		return ShareStatus{}, errOutdated("share "+volume, status.Incomplete)
	}
	return status, err
}

// PutShare gives a volume a share. It fails with CauseExists if the volume has one, even an equal one.
func (c *Client) PutShare(ctx context.Context, volume string, settings ShareSettings, f ShareFlags) (ShareReport, error) {
	return c.sendShare(ctx, http.MethodPut, volume, settings, map[string]bool{"no_wait": f.NoWait, "clients_stopped": f.ClientsStopped, "no_majority": f.NoMajority, "dry_run": f.DryRun})
}

// PatchShare changes who may use a share. It fails with CauseInvalid if a fixed field differs.
func (c *Client) PatchShare(ctx context.Context, volume string, settings ShareSettings, f ShareFlags) (ShareReport, error) {
	return c.sendShare(ctx, http.MethodPatch, volume, settings, map[string]bool{"no_majority": f.NoMajority, "dry_run": f.DryRun})
}

// DeleteShare removes a share, but not its volume, and returns when its gateway has let go of the volume. Without
// Disconnect, it fails with CauseInUse while the share has clients.
func (c *Client) DeleteShare(ctx context.Context, volume string, q RemoveShareRequest) (ShareReport, error) {
	return c.sendShare(ctx, http.MethodDelete, volume, nil, map[string]bool{"disconnect": q.Disconnect, "no_majority": q.NoMajority, "dry_run": q.DryRun})
}

func (c *Client) sendShare(ctx context.Context, method, volume string, body any, query map[string]bool) (ShareReport, error) {
	return send[ShareReport](ctx, c, method, volumePath(volume, "share")+flags(query), body)
}
