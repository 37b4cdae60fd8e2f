package door

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/blockrepl/base/memory"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Request describes a client and the export that it asked for.
type Request struct {
	Export client.ExportName
	ID     record.VolumeID `json:",omitzero"` // zero: the volume that Export names

	Addr     string // the client's host, for the operator
	Identity string
	Unnamed  bool   // the client gave no name, so Identity is derived from its address
	TLS      bool   // the client's connection is encrypted
	TLSName  string // from the client's verified certificate
	// Projects names the projects to which the client's certificate is limited. Without any, it is not limited.
	Projects []string  `json:",omitempty"`
	Issued   time.Time `json:",omitzero"` // when that certificate was issued; set only with Projects
	// Operator is set in the request for a backup if that certificate is an operator's.
	Operator bool `json:",omitempty"`
	// DoorProjects names the projects whose backups a limited door may open. The server's end of the tunnel sets it.
	DoorProjects []string `json:"-"`
	// Import is set for an admin's `volume import`. The rules for NBD clients do not apply to an import, and it may
	// open only a partial volume (NAME.partial).
	Import bool `json:",omitempty"`
	// Resends is set if the client may reconnect by itself, and resend its unanswered writes.
	Resends bool `json:",omitempty"`
	// Stays is set if the client's attachment outlasts its connections. The door then owes the volume an AskRelease.
	Stays bool `json:",omitempty"`
	// Process is set if the door's server watches the client's process, and has chosen its token (rule D10).
	Process bool `json:",omitempty"`
	// Watched is set if the door's server has bound the client's process to this volume, whoever has chosen the token.
	Watched bool `json:",omitempty"`
	// OnlyRead is set for a process's later connection if the process has not written; see volume.ClientInfo.
	OnlyRead bool `json:",omitempty"`
	// Successor goes with AskInfo and AskArrive for the announced target of a migration (rule D13).
	Successor bool `json:",omitempty"`
	// Departure goes with AskRelease.
	Departure *volume.Departure `json:",omitempty"`
	// View goes with AskArrive; see volume.Trail.View.
	View record.Seq `json:",omitempty"`
	// Handshake is the moment at which the client opened its connection. It is zero for the first upstream.
	Handshake writers.Handshake `json:",omitzero"`

	Via    record.ServerID `json:"-"` // the door (proxy) that the client comes through; set by the member's end of a tunnel
	Route  uint64          // the id of the door's route; only connections with the same Route share an attachment
	Resume *volume.Trail   // the client's progress on earlier connections; nil for a new client
}

// Reconnects reports whether the client is taken to reconnect by itself, so that its door announces it (rule D8).
func (r *Request) Reconnects() bool { return r.Export.Reconnects || r.Process }

// Client lets a member of the volume check or close the connection on which a Request arrived.
type Client interface {
	Gone() bool  // reports whether the client has disconnected
	Abort(error) // closes the connection without a reply; never blocks
}

// Backend serves this server's own copies. Its errors are those of nbd.Exports, volume.ErrSuperseded and
// volume.ErrDiverged.
type Backend interface {
	// Connect opens an upstream that ends with ctx. For a resuming client it waits until the copy can serve reads.
	Connect(ctx context.Context, r *Request, c Client) (Upstream, Opened, error)
	// Query answers a question about an export without opening it.
	Query(ctx context.Context, r *Request, q Question) (Answer, error)
}

// Upstream is an open export at one member of the volume. An error that wraps nbd.ErrHang or a context's error ends the
// upstream. A write that fails with such an error still owns its Data, so it can be sent again.
type Upstream interface {
	// ReadAt, Submit, Extents and Close are those of nbd.Disk. Payloads come from record.Alloc.
	ReadAt(ctx context.Context, p []byte, off int64) error
	Submit(ctx context.Context, w *nbd.Write)
	Extents(ctx context.Context, off, n int64, limit int) ([]nbd.Extent, error)
	Close() error
	nbd.Grower
	nbd.MetaReader
	nbd.Leaver
	// Attach registers the client as a writer of the volume, and returns the generation that its writes on this
	// upstream carry; see volume.Conn.Attach.
	Attach(ctx context.Context, t volume.Trail) (record.Seq, error)
	// Position returns a journal position at or after every attach request and write that has completed on the
	// upstream. It never blocks.
	Position() epochs.Point
	// Layout returns the volume's current master and the servers with its copies.
	Layout(ctx context.Context) (Layout, error)
}

// Opened is a member's answer to Connect.
type Opened struct {
	Info   nbd.Info
	At     string // the snapshot or number that Export.At resolved to
	Layout Layout
	// Since and Claims are the results of volume.Conn.Since and volume.Conn.Claims: the record number from which the
	// client's tenure counts, and whether the client displaces another.
	Since  record.Seq `json:",omitempty"`
	Claims bool       `json:",omitempty"`
	// Handshake is the result of volume.Conn.Handshake.
	Handshake writers.Handshake `json:",omitzero"`
	// Team is the project against whose share of a limited door's connections this one counts. It is set only for a
	// limited door that serves several projects.
	Team string `json:",omitempty"`
}

// TeamOf returns Opened.Team for a disk that a Door has opened, and "" for any other disk.
func TeamOf(disk nbd.Disk) string {
	switch d := disk.(type) {
	case *Disk:
		return d.upstream.Load().team
	case remoteBackup:
		return d.team
	}
	return ""
}

// Layout describes which servers hold a volume, and which of them is its master.
type Layout struct {
	ID     record.VolumeID   `json:",omitzero"`
	Master record.ServerID   `json:",omitzero"` // zero if unknown
	Copies []record.ServerID // the members that hold data
	InSync []record.ServerID
	Shared bool
	// Current is set by Config.Locate if the layout came from a member at which clients can write, and so is not
	// outdated.
	Current bool `json:"-"`
}

// Question selects the answer that Query returns.
type Question string

// The questions, each named after the field of Answer that it fills.
const (
	AskInfo      Question = "info"
	AskContexts  Question = "contexts"
	AskAddresses Question = "addresses"
	// AskHurry fills no field of Answer. It briefly exempts the requests of Request.Route from the volume's rate
	// limits.
	AskHurry Question = "hurry"
	// AskArrive and AskDepart fill no field either; see volume.Volume.Arrive and Depart.
	AskArrive Question = "arrive"
	AskDepart Question = "depart"
	// AskWhyReadOnly fills Answer.WhyReadOnly.
	AskWhyReadOnly Question = "why-read-only"
	// AskRelease and AskForget fill none; see volume.Volume.Release and Forget.
	AskRelease Question = "release"
	AskForget  Question = "forget"
)

// Answer is the result of a Query.
type Answer struct {
	Info nbd.Info
	// Tokens goes with Info for a Request with Process. It is nil if the client may only read.
	Tokens    *volume.Tokens `json:",omitempty"`
	Contexts  []string       // metadata contexts
	Addresses []client.Addr  // where the member accepts NBD clients
	// Namesake goes with Addresses; see client.Directory.
	Namesake string `json:",omitempty"`
	// WhyReadOnly says why the client is offered the volume read-only, and names the cure. It is "" if nothing keeps the
	// client from writing any more.
	WhyReadOnly string `json:",omitempty"`
}

// Peers opens tunnels to other servers; server.Server implements it.
type Peers interface {
	CheckTunnel(to record.ServerID) error
	DialTunnel(ctx context.Context, to record.ServerID) (net.Conn, error)
	// Silent returns a channel that is closed once the server's host has fallen silent, or nil if nothing watches it.
	Silent(record.ServerID) <-chan struct{}
}

// ErrRightLost is an nbd.ErrNotPermitted which is certain: it does not rest on the stale state of a lagging server.
var ErrRightLost = fmt.Errorf("%w", nbd.ErrNotPermitted)

// Config connects a Door to its server.
type Config struct {
	Self    record.ServerID
	Backend Backend
	Peers   Peers
	// Locate asks the cluster where a volume is. It returns an error if no server that answers has it. If the error
	// wraps ErrRightLost, the door disconnects the volume's clients without waiting for each member to reject them.
	Locate func(ctx context.Context, id record.VolumeID) (Layout, error)
	// Gone reports whether a volume has ceased to exist, which the silence of its servers does not prove.
	Gone func(ctx context.Context, name string, id record.VolumeID) bool
	// TeamOf, unless it is nil, returns the project against whose share of TunnelsMax a tunnel counts.
	TeamOf func(*Request) string

	PeerTimeout, IOTimeout time.Duration
	TunnelsMax             int // bounds the tunnels that this server serves; a further one is closed. 0 means 4096
	Logger                 *slog.Logger
}

// Door is a server's proxy for the volumes of the cluster. It serves this server's clients, and the tunnels from the
// doors of other servers. It is safe for concurrent use.
type Door struct {
	cfg     Config
	tunnels atomic.Int32 // counts the tunnels being served
	teams   fair.Pool    // counts those that have named their volume
	memory  *memory.Pool // for their requests

	mu     sync.Mutex // guards the maps, and the groups' disks; never held while blocking
	groups map[groupKey]*group
	users  map[defaultName]*group // the client that writes under each default name
}

// New returns a Door. It starts no goroutines: those belong to each Disk and to each call of Serve.
func New(cfg Config) *Door {
	return &Door{cfg: cfg, memory: memory.NewPool(memory.Tunnels), groups: map[groupKey]*group{}, users: map[defaultName]*group{}}
}
