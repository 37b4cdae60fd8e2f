package election

import (
	"fmt"
	"net/netip"
	"strings"
	"time"
	"unicode"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Definition is all that a gateway must know in order to export a volume.
type Definition struct {
	client.Share
	Secret    client.ShareSecret `json:"secret,omitzero"`
	SizeBytes int64              `json:"size_bytes"`
	// SharedVolume says that the volume has the option shared, so the gateway must attach as CommonClientName.
	SharedVolume bool `json:"shared_volume,omitempty"`
	// Version grows with each change of the share.
	Version uint64 `json:"version,omitempty"`
}

// Replaces reports whether d differs from old in a way that a running export cannot follow.
func (d *Definition) Replaces(old *Definition) bool {
	return d.Serial != old.Serial || d.Target != old.Target || d.Kind != old.Kind || d.Address != old.Address || d.Port != old.Port ||
		d.BlockSize != old.BlockSize || d.LookUpGroups != old.LookUpGroups
}

// Connection is a client's TCP connection to a share.
type Connection struct {
	Client netip.AddrPort `json:"client"`
	Port   uint16         `json:"port"` // at the share's address
}

// ClientName returns the name under which a gateway attaches volumes.
func ClientName(gateway string) string { return client.ShareClientPrefix + gateway }

// CommonClientName takes the place of ClientName on a volume with the option shared. There a takeover fences only the earlier
// clients of the same name, so all gateways use this one, and their tokens tell them apart. No gateway can have its last part.
const CommonClientName = client.ShareClientPrefix + "any/gateway"

// GatewayOf returns the gateway that attaches under a client's name, or false if that client is no gateway.
func GatewayOf(clientName string) (string, bool) {
	return strings.CutPrefix(clientName, client.ShareClientPrefix)
}

// nameMax bounds the bytes of a gateway's name.
const nameMax = 100

// CheckName returns an error unless name is a valid name of a gateway.
func CheckName(name string) error {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_"
	if name == "" || len(name) > nameMax || strings.Trim(name, allowed) != "" {
		return fmt.Errorf("gateway name %.120q: want 1 to %d letters, digits, dots, dashes or underscores", name, nameMax)
	}
	return nil
}

// Text makes a host's message fit for a report: one printable line of bounded length.
func Text(s string) string {
	s = strings.Join(strings.FieldsFunc(s, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }), " ")
	return strings.ToValidUTF8(s[:min(len(s), TextMax)], "")
}

// Sender describes the gateway that sends a report.
type Sender struct {
	Gateway string `json:"gateway"`
	Process uint64 `json:"process"` // random, and new at each start
	Number  uint64 `json:"number"`  // of the report; reports may overtake each other
	// Stopping is set while the gateway or its server stops.
	Stopping bool `json:"stopping,omitempty"`
	// Server is the server to which the gateway reports, and which fills in this field.
	Server string `json:"server,omitempty"`
}

// Phase says how far a gateway has come with a share.
type Phase string

// The phases of a gateway.
const (
	Idle      Phase = ""
	Taking    Phase = "taking"
	Exporting Phase = "exporting"
	Exported  Phase = "exported"
	Releasing Phase = "releasing"
)

// Holds reports whether a gateway in this phase has taken the volume, and means to keep it.
func (p Phase) Holds() bool { return p == Exporting || p == Exported }

// Reach says who has answered a gateway's last probe. A higher value is better.
type Reach int

// The results of a probe.
const (
	ReachesNobody   Reach = -1
	NotProbed       Reach = 0
	ReachesGateways Reach = 1 // but no client
	ReachesClients  Reach = 2
)

// Handover is the operator's move of a share. The gateway that yields for it repeats it in its reports, so that the next
// master learns of it (rule G19).
type Handover struct {
	Token uint64 `json:"token"` // of the tenure that ends; any later tenure voids the handover
	To    string `json:"to"`
}

// Report is what a gateway says about one share.
type Report struct {
	VolumeID string `json:"volume_id"`
	Phase    Phase  `json:"phase,omitempty"`
	// Token is a fencing token of the gateway's tenure, and Since is when that tenure began.
	Token uint64    `json:"token,omitempty"`
	Since time.Time `json:"since,omitzero"`
	// Confirmed is set once a master has allowed the gateway to answer in this tenure, or in its last one if it has none.
	Confirmed bool `json:"confirmed,omitempty"`
	Answering bool `json:"answering,omitempty"` // the gateway may have the share's address

	Handover Handover `json:"handover,omitzero"` // of the last Yield that the gateway has obeyed

	Obstacle string `json:"obstacle,omitempty"` // why the host cannot serve the share
	// Failures counts the gateway's recent failures with this share, and Failure describes the last one.
	Failures int    `json:"failures,omitempty"`
	Failure  string `json:"failure,omitempty"`
	Waiting  bool   `json:"waiting,omitempty"`  // the gateway takes no order yet, because it has just failed
	Outdated string `json:"outdated,omitempty"` // why the export does not follow a change of the share

	Notices []string           `json:"notices,omitempty"` // see package notice
	Space   *client.ShareSpace `json:"space,omitempty"`   // of an NFS share that the gateway exports
	// Applied is the Definition.Version that the export follows, and Stranger is another host that keeps answering at the
	// share's address.
	Applied  uint64 `json:"applied,omitempty"`
	Stranger string `json:"stranger,omitempty"`

	Own    netip.Addr `json:"own,omitzero"` // the host's own address on the share's network
	Reach  Reach      `json:"reach,omitempty"`
	Misses int        `json:"misses,omitempty"` // the probes in a row that have missed the clients, or else the gateways

	Expired []Expiry `json:"expired,omitempty"`

	// Connections lists the recent connections of a holder, and the first Connected of them are open. Digest is the hash
	// of the list that the gateway knows, whether it holds the volume or not.
	Connections []Connection `json:"connections,omitempty"`
	Connected   int          `json:"connected,omitempty"`
	Digest      uint64       `json:"digest,omitempty"`
}

// Action is what the master wants of a gateway.
type Action string

// The actions of an order.
const (
	StandBy Action = ""
	Take    Action = "take"
	Hold    Action = "hold"   // keep the volume, but stay silent, because an earlier holder may still answer
	Answer  Action = "answer" // keep the volume, and answer for one Lease
	Yield   Action = "yield"  // release the volume, so that another gateway can take it
	Drop    Action = "drop"   // the gateway has lost the volume
)

// Order is the master's answer to a Report.
type Order struct {
	VolumeID string `json:"volume_id"`
	Action   Action `json:"action,omitempty"`
	Reason   string `json:"reason,omitempty"`
	Failed   bool   `json:"failed,omitempty"` // the Yield counts as a failure of the gateway
	Moving   bool   `json:"moving,omitempty"` // some gateway is about to serve the share
	// Probe asks a gateway that does not hold the volume to probe too. Peers are the addresses of other gateways.
	Probe bool         `json:"probe,omitempty"`
	Peers []netip.Addr `json:"peers,omitempty"`
	// Connections is the holder's list, if the gateway does not know it yet.
	Connections []Connection `json:"connections,omitempty"`
	// Handover is set in a Yield on the operator's command.
	Handover Handover `json:"handover,omitzero"`
}

// The routes of a server's admin API that only gateways use.
const (
	ReportPath = "/v1/gateway/report" // takes a Request, and answers a Reply
	WaitPath   = "/v1/gateway/wait"   // takes a Prompts, and answers a different Prompts, or the same after WaitMax
	StatePath  = "/v1/gateway/state"  // takes a StateRequest, and answers a StateReply
)

// WaitMax bounds a request to WaitPath.
const WaitMax = 20 * time.Second

// Request carries a gateway's reports on all its shares. An empty Sender.Gateway stands for the server's id.
type Request struct {
	Sender
	Reports []Report `json:"reports,omitempty"`
	// Definitions is the Reply.Digest of the definitions that the gateway has.
	Definitions string    `json:"definitions,omitempty"`
	Verdicts    []Verdict `json:"verdicts,omitempty"`
}

// Reply answers a Request. It lacks the orders of the masters that have not answered under their lease.
type Reply struct {
	Gateway string  `json:"gateway"` // the gateway's name
	Orders  []Order `json:"orders,omitempty"`
	// Digest identifies the cluster's shares. Definitions lists them if the request had another digest.
	Digest      string       `json:"digest"`
	Definitions []Definition `json:"definitions,omitempty"`
	Proposals   []Proposal   `json:"proposals,omitempty"`
}

// Proposal asks a gateway whether it could serve a share that does not exist yet.
type Proposal struct {
	ID         uint64     `json:"id"`
	Definition Definition `json:"definition"`
}

// Verdict answers a Proposal.
type Verdict struct {
	ID       uint64 `json:"id"`
	Skipped  bool   `json:"skipped,omitempty"` // the gateway serves another sort of shares
	Obstacle string `json:"obstacle,omitempty"`
	InUse    bool   `json:"in_use,omitempty"` // some host answers at the address
}

// Uptake says what has become of a change of a share. The zero value means that the holder has applied it.
type Uptake struct {
	Pending string `json:"pending,omitempty"` // what the change still waits for
	Caveat  string `json:"caveat,omitempty"`  // why nobody will confirm the change
}

// Prompts counts how often a server has wanted a gateway to report at once.
type Prompts struct {
	Process uint64 `json:"process"`
	Count   uint64 `json:"count"`
}

// StateBytesMax bounds the state of a share: the bytes that survive a takeover, and have no place on the volume.
// It fits into one entry of the directory.
const StateBytesMax = 32 << 10

// StateRequest loads or stores the state of a share for its holder.
type StateRequest struct {
	VolumeID string `json:"volume_id"`
	Serial   string `json:"serial"`
	Gateway  string `json:"gateway"`
	Token    uint64 `json:"token"`
	// Number counts the holder's calls, so that a delayed request cannot undo a later one.
	Number uint64 `json:"number"`
	Store  bool   `json:"store,omitempty"`
	Data   []byte `json:"data,omitempty"`
}

// StateReply answers a StateRequest.
type StateReply struct {
	Number uint64 `json:"number"`         // of the request
	Lost   bool   `json:"lost,omitempty"` // the gateway does not hold the volume
	Data   []byte `json:"data,omitempty"`
}
