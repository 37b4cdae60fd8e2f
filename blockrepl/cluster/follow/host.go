package follow

import (
	"context"
	"log/slog"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Options configures a Follower.
type Options struct {
	ID          record.ServerID
	Host        Host
	Mover       Mover
	PeerTimeout time.Duration
	Clock       func() time.Duration // monotonic
	Wall        func() time.Time
	Logger      *slog.Logger
}

// Host is the server that a Follower runs on. Only Ask blocks.
type Host interface {
	Volumes() []Volume
	// Volume returns the running volume with that id, or nil.
	Volume(record.VolumeID) Volume
	Linked(record.ServerID) bool
	Draining(record.ServerID) bool
	// Ask sends a request to the Follower of another server.
	Ask(ctx context.Context, to record.ServerID, q Request) (Reply, error)
}

// Mover moves copies; heal.Healer implements it.
type Mover interface {
	PlanToward(ctx context.Context, volume record.VolumeID, to record.ServerID, keep []record.ServerID) (roster.Move, error)
	OrderMove(volume record.VolumeID, m roster.Move, why string)
	WithdrawMove(volume record.VolumeID)
}

// Volume is a volume that runs on this server. Only the methods with a context block.
type Volume interface {
	Name() string
	ID() record.VolumeID
	// Leads reports whether this server appears to be the master.
	Leads() bool
	Settings() roster.Settings
	// Committed returns the number of the last committed record.
	Committed() record.Seq
	Presence() Presence
	// Look returns the status, the attached clients, and the generation of the last attachment.
	Look(context.Context) (replica.Status, []writers.Entry, record.Seq, error)
	Command(context.Context, func(id uint64) replica.Event) (replica.Result, error)
}

// Presence describes a volume on one server.
type Presence struct {
	Writers []Client `json:"writers,omitempty"`
	Unfit   string   `json:"unfit,omitempty"` // why this server should not lead it, or ""
}

// Client is a connected client that has written.
type Client struct {
	Identity string          `json:"identity"`      // as in the table of writers
	Door     record.ServerID `json:"door,omitzero"` // the other server through which it comes, or zero
	For      time.Duration   `json:"for"`           // since its first write
}

// Path is the admin endpoint at which a server answers a Request. Servers of 0.2.0 lack it.
const Path = "/v1/follower"

// Request is a message between Followers.
type Request struct {
	// Look asks for the Presence of these volumes.
	Look []record.VolumeID `json:"look,omitempty"`
	// Lead is a volume that the receiver is to take over from the sender, for the reason Why.
	Lead record.VolumeID `json:"lead,omitzero"`
	Why  string          `json:"why,omitempty"`
}

// Reply answers a Request. It omits the volumes that do not run.
type Reply struct {
	Volumes map[record.VolumeID]Presence `json:"volumes,omitempty"`
}
