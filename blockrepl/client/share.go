package client

import (
	"net/netip"
	"time"
)

// ShareKind is the protocol by which clients use a share.
type ShareKind string

// The kinds of shares.
const (
	ShareNFS   ShareKind = "nfs"
	ShareISCSI ShareKind = "iscsi"
	ShareNVMe  ShareKind = "nvme"
)

// The default and the bounds of an NFS share's lease. The default and the minimum are those of Linux.
const (
	ShareLeaseDefault = 90 * time.Second
	ShareLeaseMin     = 10 * time.Second
	ShareLeaseMax     = 10 * time.Minute
)

// ShareSpec is what an operator says about a share: its kind, where clients find it, and who may use it.
type ShareSpec struct {
	Kind ShareKind `json:"kind"` // the protocol by which clients reach the share
	// Address is the floating address with the length of its network's prefix, such as 10.0.0.200/24.
	Address netip.Prefix `json:"address,omitzero"`
	// Port takes the place of Address for an NFS share in Kubernetes. The gateway then listens at this port of its own
	// address, and a Service leads the clients there.
	Port int `json:"port,omitempty"`

	Allow      []netip.Prefix `json:"allow,omitempty"`       // NFS: the networks of the clients that may mount the share
	RootSquash bool           `json:"root_squash,omitempty"` // NFS: a client's root is treated as nobody
	FileSystem string         `json:"file_system,omitempty"` // NFS: "ext4" or "xfs", for a volume that is all zeroes; "" is ext4
	// Encrypted says that the file system of a share with a port is inside LUKS. Only a gateway that has the passphrase can
	// serve it.
	Encrypted bool `json:"encrypted,omitempty"`
	// Rules say how some of the allowed NFS clients may use the share. A rule is NETWORK=ro or NETWORK=rw, and then any of
	// +any-port and +user=UID:GID. Only the rule with the smallest network around a client applies to that client.
	Rules []string `json:"rules,omitempty"`
	// LookUpGroups makes an NFS gateway take a user's groups from its own host, because a client sends only 16.
	LookUpGroups bool `json:"look_up_groups,omitempty"`
	// LeaseSeconds is how long an NFS client keeps its locks without renewing them, and how long a takeover waits for an
	// absent client. It is 10 to 600; 0 is 90.
	LeaseSeconds int `json:"lease_seconds,omitempty"`

	// Initiators are the IQNs or NQNs that may log in by iSCSI or NVMe. For a share with a port they are the names of the
	// nodes that may mount it from any address, if they prove that they know the secret.
	Initiators []string `json:"initiators,omitempty"`
	BlockSize  int      `json:"block_size,omitempty"` // iSCSI and NVMe: 512 or 4096; 0 is 512
}

// Lease returns the lease of an NFS share.
func (s *ShareSpec) Lease() time.Duration {
	if s.LeaseSeconds == 0 {
		return ShareLeaseDefault
	}
	return time.Duration(s.LeaseSeconds) * time.Second
}

// ShareSecret is what the initiators of a share must prove that they know. Only gateways can read it back.
type ShareSecret struct {
	User     string `json:"user,omitempty"`     // iSCSI: the name for CHAP
	Password string `json:"password,omitempty"` // iSCSI: the secret for CHAP. NVMe: the hosts' key, DHHC-1:… With a port: the nodes' key
	// TargetUser and TargetPassword are optional. With them the target proves itself to the initiator too.
	TargetUser     string `json:"target_user,omitempty"`
	TargetPassword string `json:"target_password,omitempty"`
}

// Share is a volume that one host at a time, its gateway, exports by NFS, iSCSI or NVMe/TCP. A volume has at most one
// share, and the share has the volume's name.
type Share struct {
	Volume   string `json:"volume"`    // the volume's name
	VolumeID string `json:"volume_id"` // the volume's uuid
	ShareSpec
	// Serial is 32 hexadecimal digits that never change. The WWN, the NVMe namespace's UUID and NFS's file handles
	// derive from it.
	Serial string `json:"serial"`
	// Target is the name that initiators log in to, an IQN or an NQN. It never changes. An NFS share has none.
	Target string `json:"target,omitempty"`
	// Authenticated is set if the share has a ShareSecret.
	Authenticated bool `json:"authenticated,omitempty"`
}

// ShareState says whether clients can use a share.
type ShareState string

// The states of a share.
const (
	ShareServed   ShareState = "served"   // a gateway exports the volume, and answers at the share's address
	ShareMoving   ShareState = "moving"   // a gateway is about to serve the share
	ShareUnserved ShareState = "unserved" // no gateway serves the share, and ShareStatus.Reason says why
	ShareStopped  ShareState = "stopped"  // the operator has stopped the share
)

// ShareStatus is a share together with what its gateways do.
type ShareStatus struct {
	Share
	State   ShareState `json:"state"`             // whether a gateway serves the share
	Reason  string     `json:"reason,omitempty"`  // why the share is not served, or is served without its last change
	Gateway string     `json:"gateway,omitempty"` // the name of the gateway that holds the volume
	Since   time.Time  `json:"since,omitzero"`    // when that gateway took the volume
	// Clients are the addresses of the clients that are connected.
	Clients []netip.Addr `json:"clients,omitempty"`
	// AwaitedClients are the clients that a takeover or an outage has disconnected, and that may still return.
	AwaitedClients []netip.Addr `json:"awaited_clients,omitempty"`
	// ClientsUnknown is set if the share may have clients that neither list names, as just after the loss of its master.
	ClientsUnknown bool `json:"clients_unknown,omitempty"`
	// Stranger is the hardware address of another host that answers at the share's address, or "".
	Stranger string `json:"stranger,omitempty"`
	// Gateways are all gateways that have reported lately, including the one that holds the volume.
	Gateways []ShareGateway `json:"gateways,omitempty"`
	// Space says how full the file system of an NFS share is. It is nil unless a gateway serves the share.
	Space *ShareSpace `json:"space,omitempty"`
	// Notices are the gateways' recent or lasting warnings about the share.
	Notices []ShareNotice `json:"notices,omitempty"`
	// Incomplete says why the server may have missed changes of the share. Only GET /v1/volumes/{name}/share sets it.
	Incomplete string `json:"incomplete,omitempty"`
}

// ShareSpace is the use of a share's file system, as df shows it.
type ShareSpace struct {
	UsedBytes  int64 `json:"used_bytes"`  // the bytes that files take
	FreeBytes  int64 `json:"free_bytes"`  // the bytes that a user other than root can still write
	UsedInodes int64 `json:"used_inodes"` // the number of files and directories
	FreeInodes int64 `json:"free_inodes"` // how many more can be created
}

// ShareNotice is a gateway's warning about a share.
type ShareNotice struct {
	Gateway string `json:"gateway"` // the gateway's name
	Text    string `json:"text"`    // the warning, for people
}

// ShareGateway is a gateway as one share sees it.
type ShareGateway struct {
	Name   string `json:"name"`   // the gateway's name
	Server string `json:"server"` // the server on the gateway's host
	// Obstacle says why this gateway cannot serve the share, such as a missing kernel module. It is "" if it can.
	Obstacle string `json:"obstacle,omitempty"`
}
