package team_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir/datadirtest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
)

const mib = 1 << 20

// site is a cluster with the projects shop and ci, on disks that fill up as the servers write.
type site struct {
	*servertest.Cluster
	rng       *rand.Rand
	diskBytes atomic.Int64
	ann, bob  context.Context // the operators of shop and of ci
}

func inSite(t *testing.T, servers int, body func(s *site)) {
	inSiteWith(t, servers, func(*server.Options) {}, body)
}

func inSiteWith(t *testing.T, servers int, change func(*server.Options), body func(s *site)) {
	seed := seeds.Next(t)
	s := &site{rng: rand.New(rand.NewPCG(seed, seed))}
	s.diskBytes.Store(1 << 50)
	servertest.InBubble(t, servers, func(o *server.Options) {
		change(o)
		open, files, dir := o.OpenJournal, o.Files.(datadirtest.Files), o.DataDir
		o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
			j.FreeBytes = func() (int64, error) { return s.diskBytes.Load() - bytesBelow(files, dir), nil }
			return open(j)
		}
	}, func(t *testing.T, c *servertest.Cluster) {
		s.Cluster = c
		all := []int{0, 1, 2, 3}[:servers]
		c.Start(all...)
		c.AwaitHealthy(all...)
		team := func(name string) context.Context {
			c.Must(c.Operator(0).CreateProject(t.Context(), name, client.ProjectRequest{Patterns: []string{name + "-*"}, SizeBytes: new(int64(2 * mib))}))
			return access.With(t.Context(), access.Identity{Kind: access.Certificate, Name: name, Role: access.Operator, Projects: []string{name}})
		}
		s.ann, s.bob = team("shop"), team("ci")
		body(s)
	})
}

func bytesBelow(files datadirtest.Files, path string) (bytes int64) {
	info, err := files.FS.Stat(path)
	if err != nil {
		return 0
	}
	if !info.IsDir() {
		return info.Size()
	}
	names, _ := files.FS.List(path)
	for _, name := range names {
		bytes += bytesBelow(files, path+"/"+name)
	}
	return bytes
}

// leave sets how many more bytes the disks take before their space is scarce.
func (s *site) leave(bytes int64) {
	s.settle()
	d := s.Vol(0).SnapshotStore.Disk()
	s.diskBytes.Add(d.Scarce() + bytes - d.Free)
}

// settle lets enough virtual time pass for the servers to measure and to act.
func (s *site) settle() { time.Sleep(15 * time.Second) }

func (s *site) anyServer() *client.Client { return s.Operator(s.rng.IntN(len(s.Servers))) }

// fill overwrites the first MiB of a volume through any server. It returns false if the writes wait for a second.
func (s *site) fill(name string) bool {
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Second)
	defer cancel()
	v := s.Servers[s.rng.IntN(len(s.Servers))].Volume(name)
	if v == nil {
		return false
	}
	conn, err := v.Connect(ctx, volume.ClientInfo{Identity: "vm", Addr: "test"})
	if err != nil {
		return false
	}
	defer conn.Close()
	conn.Leave()
	const step = 64 << 10
	data := servertest.Noise(s.rng, mib)
	for off := int64(0); off < mib; off += step {
		if (&servertest.Conn{Conn: conn}).Change(volume.OpWrite, off, data[off:off+step], 0) != nil {
			return false
		}
	}
	return true
}

func (s *site) mustFill(name string) {
	s.T.Helper()
	if !s.fill(name) {
		s.T.Fatalf("the writes to %s wait", name)
	}
}

func (s *site) create(who context.Context, name string) {
	s.T.Helper()
	s.Must(s.anyServer().Create(who, name, client.CreateRequest{SizeBytes: mib}))
	s.mustFill(name)
}

// churn creates, fills and removes the volumes PREFIX0 to PREFIX7.
func (s *site) churn(prefix string) {
	for i := range 8 {
		s.create(s.T.Context(), fmt.Sprint(prefix, i))
		s.Must(s.anyServer().Remove(s.T.Context(), fmt.Sprint(prefix, i), client.RemoveRequest{}))
		time.Sleep(time.Second)
	}
	s.settle()
}

func (s *site) retained(project string) client.ProjectRetained {
	p, err := s.anyServer().Project(s.T.Context(), project)
	s.Must(p, err)
	return p.Retained
}

func (s *site) setBound(project string, bytes int64) {
	s.Must(s.anyServer().SetProject(s.T.Context(), project, client.ProjectRequest{RetainedBytes: &bytes, AcceptLoss: true}))
	s.settle()
}

func TestOldestRemovedVolumesBeyondTheBoundGoOnlyFromAShortDisk(t *testing.T) {
	inSite(t, 3, func(s *site) {
		s.churn("ci-")
		if r := s.retained("ci"); r.RemovedBytes < 8*mib {
			s.T.Errorf("with ample space, ci retains %+v", r)
		}
		s.leave(200 * mib)
		s.settle()
		if r := s.retained("ci"); r.BoundBytes != 4*mib || r.RemovedBytes < mib || r.Bytes() > r.BoundBytes {
			s.T.Errorf("ci retains %+v", r)
		}
		s.WantCause(client.CauseNotFound)(s.anyServer().Restore(s.T.Context(), "ci-0", client.RestoreRequest{}))
		s.Must(s.anyServer().Restore(s.bob, "ci-7", client.RestoreRequest{}))
	})
}

func TestUndeleteBesideAnEarlyDeletionGetsAllCopies(t *testing.T) {
	inSite(t, 3, func(s *site) {
		for i := range 8 {
			ctx, name := s.T.Context(), fmt.Sprint("db", i)
			s.create(ctx, name)
			s.Must(s.anyServer().Remove(ctx, name, client.RemoveRequest{}))
			s.settle()
			l := s.Servers[0].Lifecycle()
			e := l.Removed()[0]
			deletion := make(chan error)
			go func() { deletion <- l.DiscardCopyEarly(ctx, &e) }()
			_, undeleteErr := s.Servers[1].Lifecycle().Restore(ctx, name, false)
			deleteErr := <-deletion
			s.settle()
			s.settle()
			for _, srv := range s.Servers {
				if lives := srv.Volume(name) != nil; !lives || undeleteErr != nil {
					s.T.Fatalf("%s lives on server %s: %v; undelete: %v; deletion: %v", name, srv.ID(), lives, undeleteErr, deleteErr)
				}
			}
		}
	})
}

func TestHistoryEndsAtTheBoundOnAShortDisk(t *testing.T) {
	inSite(t, 1, func(s *site) {
		s.create(s.bob, "ci-db")
		s.Must(s.anyServer().Set(s.bob, "ci-db", client.SetRequest{HistorySeconds: new(int64(3600))}))
		for range 8 {
			time.Sleep(2 * time.Minute)
			s.mustFill("ci-db")
		}
		before := s.retained("ci")
		d := s.Vol(0).SnapshotStore.Disk()
		s.leave(d.Ample() + d.Reserve - d.Scarce())
		s.settle()
		if after := s.retained("ci"); before.HistoryBytes < 6*mib || after.HistoryBytes == 0 || after.Bytes() > 4*mib {
			s.T.Errorf("ci retains %+v with ample space, and %+v with little", before, after)
		}
	})
}

func (s *site) createOldProject() {
	old := directory.Project{ID: "00000000000000a1", Name: "old", Patterns: []string{"old-*"}, Quota: client.ProjectQuota{SizeBytes: mib}}
	s.Must(nil, s.Servers[0].Directory().ChangeProjects(s.T.Context(), false, time.Now, func(t *directory.Metadata) ([]directory.Project, error) {
		return directory.WithProject(t.Projects(), old) // all that 0.5.0 does
	}))
}

func TestProjectWithoutAStoredBoundLosesNothingUntilTheDiskIsFull(t *testing.T) {
	inSite(t, 1, func(s *site) {
		s.setBound("ci", 5*mib)
		s.createOldProject()
		s.create(s.ann, "shop-db")
		s.Must(s.anyServer().Snapshot(s.ann, "shop-db", client.SnapshotRequest{Name: "month-end"}))
		s.mustFill("shop-db")
		s.churn("old-")
		s.Kill(0)
		s.Start(0)
		s.settle()
		if r, ci := s.retained("old"), s.retained("ci"); r.BoundBytes != 0 || r.RemovedBytes < 8*mib || ci.BoundBytes != 5*mib {
			s.T.Errorf("old retains %+v, and ci %+v", r, ci)
		}
		s.leave(-2 * mib)
		s.settle()
		s.wantSnapshot("shop-db", "month-end")
		if kept := len(s.Servers[0].Lifecycle().Removed()); kept == 8 || kept == 0 {
			s.T.Errorf("%d removed volumes are left on the full disk", kept)
		}
	})
}

func TestExcessOfSnapshotsStopsOnlyItsOwnVolume(t *testing.T) {
	inSite(t, 3, func(s *site) {
		s.create(s.bob, "ci-db")
		s.create(s.ann, "shop-db")
		for _, name := range []string{"one", "two"} {
			s.Must(s.anyServer().Snapshot(s.bob, "ci-db", client.SnapshotRequest{Name: name}))
			s.mustFill("ci-db")
		}
		s.setBound("ci", 3*mib/2)
		refused := s.WantCause(client.CauseOverQuota)
		refused(s.anyServer().Snapshot(s.bob, "ci-db", client.SnapshotRequest{Name: "three"}))
		refused(s.anyServer().Create(s.bob, "ci-new", client.CreateRequest{SizeBytes: mib}))
		s.mustFill("ci-db") // the disk is empty

		s.leave(32 * mib)
		s.settle()
		s.mustFill("shop-db")
		if r := s.retained("ci"); s.fill("ci-db") || !slices.Equal(r.Stopped, []string{"ci-db"}) {
			s.T.Errorf("ci-db is not stopped: %+v", r)
		}
		if st := servertest.APIOf(s.Servers[1]).PollStatus(s.T.Context(), ""); !strings.Contains(concern.OfProject(&st.Projects[0]).Reason(), "writes to ci-db wait") {
			s.T.Errorf("the status has %+v", st.Projects)
		}
		s.wantSnapshot("ci-db", "one")
		s.Must(s.anyServer().Snapshot(s.bob, "ci-db", client.SnapshotRequest{Name: "one", Remove: true}))
		s.settle()
		s.mustFill("ci-db")
	})
}

// Only new snapshots let the old ones of a schedule go, so a schedule that the bound refused would never free space.
func TestBoundDoesNotStopTheScheduleOfAGroup(t *testing.T) {
	inSite(t, 3, func(s *site) {
		for _, name := range []string{"ci-db", "ci-log"} {
			s.create(s.bob, name)
			s.Must(s.anyServer().Set(s.bob, name, client.SetRequest{Group: new("ci-vm")}))
			s.Must(s.anyServer().Snapshot(s.bob, name, client.SnapshotRequest{Name: "one"}))
			s.mustFill(name)
		}
		s.setBound("ci", 3*mib/2)
		s.WantCause(client.CauseOverQuota)(s.anyServer().GroupSnapshot(s.bob, client.GroupSnapshotRequest{Volumes: []string{"ci-db", "ci-log"}, Name: "two"}))
		s.Must(s.anyServer().Set(s.bob, "ci-db", client.SetRequest{Snapshots: new("hourly:1")}))
		s.settle()
		list, err := s.anyServer().Snapshots(s.bob, "ci-log")
		if err != nil || !slices.ContainsFunc(list.Snapshots, func(b client.Snapshot) bool { return b.Schedule == "hourly:1" }) {
			s.T.Errorf("got %+v, %v, want a scheduled snapshot", list.Snapshots, err)
		}
	})
}

func (s *site) wantSnapshot(name, snapshot string) {
	s.T.Helper()
	for _, srv := range s.Servers {
		found := false
		for _, b := range srv.Volume(name).SnapshotStore.Snapshots() {
			found = found || b.Name == snapshot
		}
		if !found {
			s.T.Fatalf("server %s has lost %s@%s; ci retains %+v", srv.ID(), name, snapshot, s.retained("ci"))
		}
	}
}
