package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/destination"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/memory"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Defaults of Options.
const (
	DefaultPeerTimeout = 2 * time.Second
	DefaultSilence     = 500 * time.Millisecond // for Options.Silence, if the configuration sets no peer_timeout
	DefaultIOTimeout   = 60 * time.Second
)

// Options configures a Server. The hooks at the end are for the simulator; nil selects the real
// implementation.
type Options struct {
	Cluster string // must be equal on every server
	ID      record.ServerID
	DataDir string
	// JournalDir is a directory for the journal alone; "": the journal is in DataDir.
	JournalDir string
	// WriteTwice makes the server write large writes to both the journal and the image, even where the image could
	// reflink them from the journal.
	WriteTwice bool
	// Pool is the LVM thin pool for new images. If it is zero, images are files in DataDir.
	Pool lvm.Name
	// Disks lists the disks for new images. If there are any, they are used instead of Pool or DataDir.
	Disks []disks.Config

	Peers   string            // address to listen on for other servers; "" with a single server
	Servers []ServerAddr      // the servers that the directory starts with, including this one
	Doors   []record.ServerID // the Servers that are known to be doors (proxies without volumes)
	// Untabled lists the servers without a [[server]] section that Volumes may still name, because they joined by
	// command or were retired.
	Untabled []record.ServerID
	Volumes  []volume.Options
	// Unlisted holds the [[volume]] sections that do not list this server. Such a section may still name this server's
	// image. If it names no servers at all, the cluster chooses them.
	Unlisted []volume.Options

	PeerTimeout time.Duration // silence after which a peer is down; 0: DefaultPeerTimeout
	// Silence is a shorter timeout than PeerTimeout. It applies if a peer's whole host is silent, and a majority agrees
	// that the peer is down. It grows with the delays of each link. 0 means PeerTimeout.
	Silence   time.Duration
	IOTimeout time.Duration // how long a client's request may wait; 0: DefaultIOTimeout
	CopyRate  int64         // bytes a second of background copies that this server sends; 0: no limit
	RingBytes int64         // memory for recent records of all volumes; 0: 32 MiB

	TLS      *tls.Config // between servers, mutual; nil: plain TCP
	Insecure bool        // allows plain TCP on addresses other than loopback
	// AdmitPeer, if not nil, may refuse a connection to Peers before its handshake.
	AdmitPeer func(context.Context, net.Conn) error
	// Guest, if not nil, receives connections to Peers that negotiate a TLS protocol other than the servers'
	// own; remote admins use this. It must not block.
	Guest func(net.Conn)
	// Door makes the server a pure proxy: it refuses to hold any volume, and only serves the clients on its host.
	Door bool
	// Tunnel, if not nil, serves the connections that peers open with Server.DialTunnel.
	Tunnel peer.TunnelFunc

	Archive *uploader.Options // from the server's configuration; nil: the cluster's archive setting applies
	Fleet   heal.Settings

	Logger  *slog.Logger
	Version string
	// OnEvent, if not nil, is called for each event added to this server's event log. It must not block.
	OnEvent func(client.StateChange)

	Clock       func() replica.Time // boot-time clock
	Wall        func() time.Time    // the host's clock; the server replaces it with the cluster's time
	Rand        func() uint64
	Files       datadir.Files
	Net         Net
	OpenJournal func(journal.Options) (*journal.Journal, error)
	OpenImage   func(image.Options) (*image.Image, error)
	OpenArchive destination.Opener // opens the archive of the cluster's setting
	DiskHost    disks.Host         // the host's operations on Disks and on the links to them
	// QuiescentSweeps is how many quiescent (unused) volumes the periodic sweep visits each second; 0 means twenty.
	// Simulators lower it.
	QuiescentSweeps int
	// TinyVolumes lets a client create a volume below units.VolumeMin. Simulators set it.
	TinyVolumes bool
	// AfterStep, if not nil, inspects a volume's state machine after each event. Simulators check its invariants.
	AfterStep func(*replica.Replica)
}

// ServerAddr is where a server listens for its peers.
type ServerAddr = peer.ServerAddr

// Net opens the links between servers.
type Net = peer.Net

type tcpNet struct{}

func (tcpNet) Listen(ctx context.Context, addr string) (net.Listener, error) {
	return peer.ListenTCP(ctx, addr)
}

func (tcpNet) Dial(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", addr)
}

// setDefaults replaces zero fields with their defaults.
func (o *Options) setDefaults() {
	o.PeerTimeout = cmp.Or(o.PeerTimeout, DefaultPeerTimeout)
	o.IOTimeout = cmp.Or(o.IOTimeout, DefaultIOTimeout)
	o.RingBytes = cmp.Or(o.RingBytes, memory.Recent)
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Clock == nil {
		o.Clock = clock.New().Now
	}
	if o.Wall == nil {
		o.Wall = time.Now
	}
	if o.Rand == nil {
		o.Rand = rand.Uint64
	}
	if o.Files == nil {
		o.Files = datadir.OSFiles{}
	}
	if o.Net == nil {
		o.Net = tcpNet{}
	}
	if o.OpenJournal == nil {
		o.OpenJournal = journal.Open
	}
	if o.OpenImage == nil {
		o.OpenImage = image.Open
	}
	if o.OpenArchive == nil {
		o.OpenArchive = (*uploader.Settings).Options
	}
	if o.DiskHost == nil {
		o.DiskHost = disks.OS{Files: o.Files, Image: o.OpenImage}
	}
	o.Volumes = o.withDefaults(o.Volumes)
	o.Unlisted = o.withDefaults(o.Unlisted)
}

func (o *Options) withDefaults(list []volume.Options) []volume.Options {
	list = slices.Clone(list)
	for i := range list {
		list[i] = list[i].WithDefaults(o.DataDir)
	}
	return list
}

// Check validates o without touching any file.
func (o *Options) Check() error {
	if o.Cluster == "" || len(o.Cluster) > wire.MaxName {
		return fmt.Errorf("cluster %q: must have 1 to %d bytes", o.Cluster, wire.MaxName)
	}
	if o.ID.IsZero() {
		return errors.New("id: is missing")
	}
	if o.DataDir == "" {
		return errors.New("data: is missing")
	}
	if len(o.Volumes) > datadir.VolumesMax {
		return fmt.Errorf("%d volumes, at most %d are allowed", len(o.Volumes), datadir.VolumesMax)
	}
	if err := cmp.Or(o.checkPlain(), o.Fleet.Check()); err != nil {
		return err
	}
	known := map[record.ServerID]bool{}
	for _, s := range o.Servers {
		if known[s.ID] {
			return fmt.Errorf("server %s: is listed twice", s.ID)
		}
		known[s.ID] = true
	}
	if !known[o.ID] {
		return fmt.Errorf("server %s: this server is not in the list of servers", o.ID)
	}
	if len(o.Servers) > 1 && o.Peers == "" {
		return errors.New("peers: the address to listen on for other servers is missing")
	}
	for _, id := range o.Untabled {
		known[id] = true
	}
	names := map[string]bool{}
	images := map[string]string{}
	tags := map[uint64]string{}
	for i := range o.Volumes {
		v := &o.Volumes[i]
		if err := v.CheckNew(known); err != nil {
			return fmt.Errorf("volume %q: %w", v.Name, err)
		}
		if names[v.Name] {
			return fmt.Errorf("volume %q: is listed twice", v.Name)
		}
		names[v.Name] = true
		tag := v.Tag()
		if other, ok := tags[tag]; ok {
			return fmt.Errorf("volumes %q and %q have names that collide in messages between servers: rename one", other, v.Name)
		}
		tags[tag] = v.Name
		if v.Image != "" && images[v.Image] != "" {
			return fmt.Errorf("volume %q: image %s is also that of volume %q", v.Name, v.Image, images[v.Image])
		}
		images[v.Image] = v.Name
	}
	return nil
}

// checkPlain rejects plain TCP to non-loopback IP addresses. The caller resolves and checks host names.
func (o *Options) checkPlain() error {
	if o.TLS != nil || o.Insecure {
		return nil
	}
	for _, s := range append([]ServerAddr{{ID: o.ID, Addr: o.Peers}}, o.Servers...) {
		host, _, err := net.SplitHostPort(s.Addr)
		if err != nil {
			continue
		}
		if ip := net.ParseIP(host); ip != nil && !ip.IsLoopback() {
			return fmt.Errorf("server %s: address %s is not on this host and there are no TLS keys: configure them, or set insecure = true", s.ID, s.Addr)
		}
	}
	return nil
}

// Named returns the configured volumes, for comparison with the data directory.
func (o *Options) Named() []datadir.Volume { return named(o.Volumes) }

func named(volumes []volume.Options) (list []datadir.Volume) {
	for i := range volumes {
		list = append(list, volumes[i].Named())
	}
	return list
}
