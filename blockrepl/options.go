package blockrepl

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/clock"
	"github.com/blockrepl/blockrepl/blockrepl/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/image"
	"github.com/blockrepl/blockrepl/blockrepl/peer"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/roster"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Options is what a Server is made from. The hooks at the end exist for the
// simulator; nil means the real thing.
type Options struct {
	Cluster string // must be equal on every server
	ID      record.ServerID
	DataDir string
	Peers   string       // address to listen on for other servers; "" with a single server
	Servers []ServerAddr // every server, itself included
	Volumes []VolumeOptions
	// Unlisted are volumes whose servers in the configuration lack this one. It takes part in those of which
	// its journal says that it is a member.
	Unlisted []VolumeOptions

	PeerTimeout time.Duration // silence after which a peer is down; 0: DefaultPeerTimeout
	IOTimeout   time.Duration // how long a client's request may wait; 0: DefaultIOTimeout
	RingBytes   int64         // memory for recent records of all volumes; 0: 32 MiB

	TLS      *tls.Config // between servers, mutual; nil: plain TCP
	Insecure bool        // plain TCP is allowed off loopback
	// Guest takes connections to Peers for which TLS agrees on a protocol that is not that of servers: those of
	// admins. nil: TLS agrees on none. It must not wait.
	Guest func(net.Conn)

	Archive *ArchiveOptions // nil: the volumes' records go nowhere else

	Logger  *slog.Logger
	Version string
	// OnEvent hears of each event of this server, as its log keeps them. It must not wait. nil: nobody does.
	OnEvent func(client.StateChange)

	Clock       func() replica.Time // boot-time clock
	Wall        func() time.Time    // for people
	Rand        func() uint64
	Files       datadir.Files
	Net         Net
	OpenJournal func(journal.Options) (*journal.Journal, error)
	OpenImage   func(image.Options) (*image.Image, error)
}

// ServerAddr is where a server listens for its peers.
type ServerAddr = peer.ServerAddr

// VolumeOptions is one volume as the configuration names it. Size, its servers, OnDegraded,
// Shared and Keep count when the volume is created; later they are its own.
type VolumeOptions struct {
	Name       string
	Size       int64             // bytes, a multiple of 512
	Servers    []record.ServerID // a full copy each; the first creates the volume
	Witnesses  []record.ServerID // vote and hold no data
	Async      []record.ServerID // a copy each that nobody waits for, and that does not vote
	OnDegraded roster.OnDegraded // 0: roster.Suspend
	Keep       int64             // bytes; 0: DefaultKeep
	Shared     bool
	// History is for how long one shall be able to go back to any moment, until SetHistory says so.
	History time.Duration
	Image   string // a device or file; "": DataDir/images/NAME.img
	// UUID is that of a volume that was created by command; zero: it is drawn when the volume
	// comes into being.
	UUID  record.VolumeID
	table bool // although it has a UUID, a table of the configuration made it
	// former and also are earlier names, as in datadir.Entry.
	former, also []string
}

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

// fill sets what is zero to its default.
func (o *Options) fill() {
	if o.PeerTimeout == 0 {
		o.PeerTimeout = DefaultPeerTimeout
	}
	if o.IOTimeout == 0 {
		o.IOTimeout = DefaultIOTimeout
	}
	if o.RingBytes == 0 {
		o.RingBytes = ringBytes
	}
	if o.Archive != nil {
		a := *o.Archive
		a.Every, a.Bases = cmp.Or(a.Every, DefaultArchiveEvery), cmp.Or(a.Bases, DefaultArchiveBases)
		o.Archive = &a
	}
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
	o.Volumes, o.Unlisted = o.filled(o.Volumes), o.filled(o.Unlisted)
}

func (o *Options) filled(list []VolumeOptions) []VolumeOptions {
	list = slices.Clone(list)
	for i := range list {
		v := &list[i]
		if v.OnDegraded == 0 {
			v.OnDegraded = roster.Suspend
		}
		if v.Keep == 0 {
			v.Keep = DefaultKeep
		}
		if v.Image == "" {
			v.Image = datadir.ImageFile(o.DataDir, v.Name)
		}
	}
	return list
}

// Check says what is wrong with o, before anything is touched; nil if nothing is.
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
	if err := o.checkPlain(); err != nil {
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
	names, images, tags := map[string]bool{}, map[string]string{}, map[uint64]string{}
	for i := range o.Volumes {
		v := &o.Volumes[i]
		if err := v.check(known); err != nil {
			return fmt.Errorf("volume %q: %w", v.Name, err)
		}
		if names[v.Name] {
			return fmt.Errorf("volume %q: is listed twice", v.Name)
		}
		names[v.Name] = true
		tag := v.tag()
		if other, ok := tags[tag]; ok {
			return fmt.Errorf("volumes %q and %q have names that frames cannot tell apart: rename one", other, v.Name)
		}
		tags[tag] = v.Name
		if v.Image != "" && images[v.Image] != "" {
			return fmt.Errorf("volume %q: image %s is also that of volume %q", v.Name, v.Image, images[v.Image])
		}
		images[v.Image] = v.Name
	}
	return nil
}

// checkPlain refuses plain TCP to addresses that are known to leave this host.
// What a name stands for is not known here; the program asks.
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

// CheckSize says why no volume can have a size in bytes, nil when one can.
func CheckSize(size int64) error {
	if size <= 0 || size%512 != 0 || size > record.MaxSize {
		return fmt.Errorf("size %d: must be a multiple of 512 bytes, at least 512 and at most %d", size, int64(record.MaxSize))
	}
	return nil
}

var ErrName = errors.New("a name has 1 to 64 of the characters a-z, A-Z, 0-9, ., _ and -, and begins with a letter or digit")

func (v *VolumeOptions) check(known map[record.ServerID]bool) error {
	if !client.ValidName(v.Name) {
		return ErrName
	}
	if err := CheckSize(v.Size); err != nil {
		return err
	}
	if v.Keep < 0 {
		return fmt.Errorf("keep %d: must not be negative", v.Keep)
	}
	if len(v.Servers) == 0 {
		return errors.New("servers: is empty")
	}
	all := v.all()
	if len(all) > MaxServers {
		return fmt.Errorf("%d servers, at most %d can take part in a volume", len(all), MaxServers)
	}
	if len(v.Witnesses) > 0 && len(v.Servers) < 2 {
		return errors.New("witnesses: a witness needs two servers or more beside it")
	}
	for i, id := range all {
		if !known[id] {
			return fmt.Errorf("no server is called %s: this one knows %s", id, listed(known))
		}
		if slices.Contains(all[:i], id) {
			return fmt.Errorf("server %s: is listed twice", id)
		}
	}
	return nil
}

// listed names servers for a message, as "a, b, c".
func listed(known map[record.ServerID]bool) string {
	ids := slices.SortedFunc(maps.Keys(known), record.ServerID.Compare)
	return strings.ReplaceAll(roster.Names(ids), " ", ", ")
}

// Named are the volumes as their data directory is compared with.
func (o *Options) Named() []datadir.Volume {
	var list []datadir.Volume
	for i := range o.Volumes {
		list = append(list, o.Volumes[i].named())
	}
	return list
}

func (v *VolumeOptions) named() datadir.Volume {
	return datadir.Volume{Name: v.Name, Size: v.Size, Servers: v.all()}
}

// all are the servers that take part.
func (v *VolumeOptions) all() []record.ServerID {
	return slices.Concat(v.Servers, v.Witnesses, v.Async)
}

// members is the roster that the volume begins with.
func (v *VolumeOptions) members() []roster.Member {
	list := slices.Concat(roster.Members(roster.Copy, v.Servers...), roster.Members(roster.Witness, v.Witnesses...), roster.Members(roster.Async, v.Async...))
	slices.SortFunc(list, func(a, b roster.Member) int { return a.ID.Compare(b.ID) })
	return list
}

// draw16 draws 16 random bytes, not all zero.
func draw16(rand func() uint64) (b [16]byte) {
	binary.LittleEndian.PutUint64(b[:], rand())
	binary.LittleEndian.PutUint64(b[8:], rand()|1)
	return b
}
