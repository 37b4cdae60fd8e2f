package standby_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir/datadirtest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// world is two clusters and their store, in virtual time.
type world struct {
	t      *testing.T
	rand   *rand.Rand
	bucket *archivetest.Bucket
	a, b   *site
	disks  bool                         // the images lie on disks that outlive a reinstallation
	tune   func(*site, *server.Options) // changes the options of each server, unless it is nil
}

// site is one cluster.
type site struct {
	*servertest.Cluster
	w     *world
	name  string
	index int // of its connection to the store
	// drag slows the servers down while a standby is in a stretch, which would otherwise take no virtual time.
	drag   atomic.Bool
	chunks atomic.Int64 // read from the store
	broken atomic.Value // the name of an object that cannot be read
	parts  atomic.Int64 // bytes of records read from the store

	imageReads atomic.Int64 // bytes

	installs int // each has data directories of its own
}

// counted counts what a site reads.
type counted struct {
	objstore.Store
	s *site
}

func (c counted) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	if c.s.broken.Load() == name {
		return nil, errors.New("the store is going away")
	}
	b, err := c.Store.Get(ctx, name, bytesMax)
	if strings.Contains(name, "/chunks/") {
		c.s.chunks.Add(1)
	} else if strings.Contains(name, "/records/") {
		c.s.parts.Add(int64(len(b)))
	}
	return b, err
}

func (c counted) Load(ctx context.Context, name string, bytesMax int) ([]byte, string, error) {
	if c.s.broken.Load() == name {
		return nil, "", errors.New("the store is going away")
	}
	return c.Store.Load(ctx, name, bytesMax)
}

// countedImage counts what a site reads of an image.
type countedImage struct {
	image.File
	s *site
}

func (c countedImage) ReadAt(p []byte, off int64) (int, error) {
	c.s.imageReads.Add(int64(len(p)))
	return c.File.ReadAt(p, off)
}

// inWorld runs f on two sites of n servers each, which have no volumes.
func inWorld(t *testing.T, seed uint64, n int, f func(w *world)) { inWorldWith(t, seed, n, false, f) }

func inWorldWith(t *testing.T, seed uint64, n int, disks bool, f func(w *world)) {
	(&world{disks: disks}).begin(t, seed, n, f)
}

func (w *world) begin(t *testing.T, seed uint64, n int, f func(w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w.t, w.rand = t, rand.New(rand.NewPCG(seed, 0))
		w.bucket = &archivetest.Bucket{Versioned: seed%2 == 1, Rand: rand.New(rand.NewPCG(seed, 1)), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
		w.a, w.b = w.newSite("one", 0, n, seed), w.newSite("two", 1, n, seed)
		f(w)
	})
}

func (w *world) newSite(name string, index, n int, seed uint64) *site {
	s := &site{w: w, name: name, index: index}
	var mu sync.Mutex
	ids := rand.New(rand.NewPCG(seed, uint64(2+index)))
	const mount = "/mnt/d0"
	racks := make([]*diskstest.Rack, n)
	s.Cluster = servertest.NewMemCluster(w.t, n, func(o *server.Options) {
		if i := o.ID[0] - 'a'; w.disks {
			if racks[i] == nil {
				racks[i] = diskstest.NewRack()
				racks[i].Add(mount, 8<<30)
			}
			o.DataDir = fmt.Sprint(o.DataDir, "/", s.installs)
			o.Disks, o.DiskHost = []disks.Config{{Name: "d0", Path: mount}}, racks[i].Host(o.Files)
		}
		o.Cluster, o.Volumes, o.PeerTimeout, o.Logger = name, nil, 4*time.Second, o.Logger.With("site", name)
		if !*logs {
			o.Logger = slog.New(slog.DiscardHandler)
		}
		o.Archive = &uploader.Options{Store: counted{w.bucket.At(index), s}, Bases: 4 * time.Minute, Audit: time.Minute}
		if files, ok := o.Files.(datadirtest.Files); ok && !w.disks {
			o.OpenImage = func(i image.Options) (*image.Image, error) {
				i.OpenFile = func() (image.File, error) {
					f, err := files.Image(i.Path)
					return countedImage{f, s}, err
				}
				i.Size = max(i.Size, 512) // a real file reports its own size
				return image.Open(i)
			}
		}
		if w.tune != nil {
			w.tune(s, o)
		}
		o.Rand = func() uint64 {
			mu.Lock()
			defer mu.Unlock()
			return ids.Uint64()
		}
		o.AfterStep = func(r *replica.Replica) {
			if state := r.StoredStandby(); s.drag.Load() && state != nil && state.DirtyInterval != nil && r.Epoch().Server == o.ID {
				time.Sleep(5 * time.Millisecond)
			}
		}
	})
	s.startAll()
	return s
}

func (w *world) logf(format string, args ...any) {
	w.t.Helper()
	w.t.Log(time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

// await polls in virtual time.
func (w *world) await(what string, ok func() bool) {
	w.t.Helper()
	for end := time.Now().Add(20 * time.Minute); !ok(); time.Sleep(time.Second) {
		if time.Now().After(end) {
			for _, s := range []*site{w.a, w.b} {
				s.dump()
			}
			w.t.Fatalf("never saw: %s", what)
		}
	}
}

func (s *site) dump() {
	for _, srv := range s.running() {
		for _, v := range srv.Volumes() {
			st := servertest.StatusOf(v)
			standby, _ := json.Marshal(st.Standby) // %+v would print the proofs as addresses
			backup, _ := json.Marshal(st.Archive)
			s.w.logf("%s/%s %s: %s %s at %d: %s\n\t%s\n\t%+v\n\t%s", s.name, srv.ID(), v.Name(), st.Role, st.State, st.Committed, st.Reason, standby, v.Standby(), backup)
		}
	}
}

func (s *site) running() []*server.Server {
	return slices.DeleteFunc(slices.Clone(s.Servers), func(srv *server.Server) bool { return srv == nil })
}

func (s *site) startAll() {
	for i, srv := range s.Servers {
		if srv == nil {
			s.Start(i)
		}
	}
}

func (s *site) killAll() {
	s.KillAll()
}

// reinstall starts all servers with new data directories.
func (s *site) reinstall() {
	s.killAll()
	s.installs++
	s.startAll()
}

// operator returns a client of the last server that runs, which is seldom the acting one.
func (s *site) operator() *client.Client { return s.api().Client() }

func (s *site) api() servertest.API {
	list := s.running()
	return servertest.APIOf(list[len(list)-1])
}

func (s *site) faults(f archivetest.Faults) { s.w.bucket.SetFaults(f, s.index) }

var storeGone = archivetest.Faults{Refuse: 100}

// leader returns a volume on its master, or nil.
func (s *site) leader(name string) *volume.Volume {
	for _, srv := range s.running() {
		v := srv.Volume(name)
		if v == nil {
			continue
		}
		v.RenewLease(context.Background())
		if v.State().Leased && v.State().Leads {
			return v
		}
	}
	return nil
}

// volume waits for leader.
func (s *site) volume(name string) (v *volume.Volume) {
	s.w.t.Helper()
	s.w.await("a master of "+name+" in "+s.name, func() bool { v = s.leader(name); return v != nil })
	return v
}

func (s *site) status(name string) client.VolumeStatus { return servertest.StatusOf(s.volume(name)) }

func (s *site) must(_ any, err error) {
	s.w.t.Helper()
	if err != nil {
		s.w.t.Fatalf("site %s: %v", s.name, err)
	}
}

func (s *site) create(name string, size int64) {
	s.w.t.Helper()
	s.must(s.operator().Create(s.w.t.Context(), name, client.CreateRequest{SizeBytes: size}))
}

func (s *site) snapshot(name string, q client.SnapshotRequest) {
	s.w.t.Helper()
	s.must(s.operator().Snapshot(s.w.t.Context(), name, q))
}

// follow fails the test unless every volume is followed.
func (s *site) follow(q client.FollowRequest) client.FollowReport {
	s.w.t.Helper()
	q.URL = "memory"
	r, err := s.operator().Follow(s.w.t.Context(), q)
	if err != nil || slices.ContainsFunc(r.Volumes, func(v client.FollowedVolume) bool { return v.Failure != "" }) {
		s.w.t.Fatalf("site %s: follow: %+v, %v", s.name, r, err)
	}
	return r
}

func (s *site) activate(q client.ActivateRequest) []client.Activation {
	s.w.t.Helper()
	r, err := s.operator().Activate(s.w.t.Context(), q)
	s.must(r, err)
	return r.Volumes
}

// connect returns a client's connection to the master. The caller closes it.
func (s *site) connect(name string, info volume.ClientInfo) (*servertest.Conn, error) {
	info.Addr = "test"
	conn, err := s.volume(name).Connect(s.w.t.Context(), info)
	return &servertest.Conn{Conn: conn, Cluster: s.Cluster}, err
}

func leave(conn *servertest.Conn) {
	conn.Leave()
	conn.Close()
}

// takesWriters reports whether a new client may write.
func (s *site) takesWriters(name string) bool {
	s.w.t.Helper()
	var conn *servertest.Conn
	s.w.await("a connection to "+name, func() bool {
		var err error
		conn, err = s.connect(name, volume.ClientInfo{Identity: "newcomer", Takeover: true})
		return err == nil
	})
	defer leave(conn)
	return !conn.ReadOnly()
}

// A disk is a row of slots, which hold stamps. The slots lie so far apart that every chunk has a few.
const (
	slotBytes = 8 << 10
	slotApart = 512 << 10
)

// stamps is the content of a disk, without the zeroes at its end.
type stamps string

func (c stamps) with(slot int, stamp uint16) stamps {
	b := append([]byte(c), make([]byte, max(0, 2*slot+2-len(c)))...)
	binary.BigEndian.PutUint16(b[2*slot:], stamp)
	return stamps(bytes.TrimRight(b, "\x00"))
}

func (c stamps) String() string { return fmt.Sprintf("%x", string(c)) }

func stamped(stamp uint16) []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint16(nil, stamp), slotBytes/2)
}

// put stamps the slots in turn, each with its own write. Stamp 0 trims.
func (s *site) put(name string, stamp uint16, slots ...int) {
	s.w.t.Helper()
	var conn *servertest.Conn
	s.w.await("writes to "+name, func() (done bool) {
		var err error
		if conn, err = s.connect(name, volume.ClientInfo{Identity: "db"}); err != nil {
			return false
		}
		defer leave(conn)
		for ; len(slots) > 0; slots = slots[1:] {
			kind := map[bool]volume.OpKind{true: volume.OpTrim, false: volume.OpWrite}[stamp == 0]
			if conn.Change(kind, int64(slots[0])*slotApart, stamped(stamp), slotBytes) != nil {
				return false
			}
		}
		return true
	})
}

// content reads a volume, or one of its snapshots. Anything but whole stamps in their slots fails the test.
func (s *site) content(name, snapshot string) (c stamps) {
	s.w.t.Helper()
	ctx := s.w.t.Context()
	var read func(context.Context, []byte, int64) error
	var size int64
	if snapshot == "" {
		conn, err := s.connect(name, volume.ClientInfo{Identity: "reader", ReadOnly: true})
		s.must(conn, err)
		defer leave(conn)
		read, size = conn.ReadAt, conn.Size()
	} else {
		old, err := s.volume(name).PointInTime().LookBack(ctx, snapshot)
		s.must(old, err)
		defer old.Close()
		read, size = old.ReadAt, old.SizeBytes
	}
	buf, zeroes := make([]byte, slotApart), make([]byte, slotApart-slotBytes)
	for slot := range int(size / slotApart) {
		s.must(nil, read(ctx, buf, int64(slot)*slotApart))
		stamp := binary.BigEndian.Uint16(buf)
		if !bytes.Equal(buf[:slotBytes], stamped(stamp)) || !bytes.Equal(buf[slotBytes:], zeroes) {
			s.w.t.Fatalf("site %s: slot %d of %s@%s is torn", s.name, slot, name, snapshot)
		}
		c = c.with(slot, stamp)
	}
	return c
}

func (s *site) want(name, snapshot string, want stamps) {
	s.w.t.Helper()
	if got := s.content(name, snapshot); got != want {
		s.w.t.Fatalf("site %s: %s@%s holds %v, want %v", s.name, name, snapshot, got, want)
	}
}

func (s *site) snapshots(name string) map[string]client.Snapshot {
	all := map[string]client.Snapshot{}
	for _, b := range s.volume(name).PointInTime().AllSnapshots(s.w.t.Context()).Snapshots {
		all[b.Name] = b
	}
	return all
}

// awaitArchived waits for the records. Unlike `backup wait`, it does not wait for the description.
func (s *site) awaitArchived(name string) {
	s.w.t.Helper()
	time.Sleep(time.Second) // for the record that detaches the last client
	number := uint64(s.volume(name).State().Committed)
	s.w.await(name+" in the archive", func() bool {
		return slices.ContainsFunc(s.running(), func(srv *server.Server) bool {
			v := srv.Volume(name)
			if v == nil { // the server has yet to add it
				return false
			}
			st := v.Archived()
			return st != nil && !st.Unused && st.Has(number)
		})
	})
}

// awaitFollowed waits until the standby rests at all that the source has committed so far.
func (s *site) awaitFollowed(source *site, name string) {
	s.w.t.Helper()
	time.Sleep(time.Second)
	from := source.volume(name)
	number := from.State().Committed
	s.w.await("the standby of "+name+" up to date", func() bool {
		v := s.leader(name)
		return v != nil && v.Standby().IsStandby() && !v.Standby().Moves() && v.Standby().Has.Volume == from.UUID() && v.Standby().Has.Seq >= number
	})
}

func (s *site) awaitState(name string, want client.StandbyState) {
	s.w.t.Helper()
	s.w.await(fmt.Sprintf("%s %s in %s", name, want, s.name), func() bool { st := s.status(name).Standby; return st != nil && st.State == want })
}
