package recovery_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

const (
	a, b, c, d = 0, 1, 2, 3
	size       = 1 << 20
	mount      = "/mnt/d0"
)

// lab is servers with one disk each.
type lab struct {
	*servertest.Cluster
	racks    []*diskstest.Rack
	installs []int // each has a data directory of its own
	tables   bool  // the configuration has vol0
	cluster  string
	content  []byte
	starts   atomic.Uint64
	opened   atomic.Pointer[func()] // called after an image is opened

	distrusted atomic.Bool // a server has logged that another has changed its image
}

// Write receives the servers' warnings.
func (l *lab) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("has changed the image")) {
		l.distrusted.Store(true)
	}
	return len(line), nil
}

type labHost struct {
	diskstest.Host
	l *lab
}

func (h labHost) OpenImage(o image.Options) (*image.Image, error) {
	img, err := h.Host.OpenImage(o)
	if f := h.l.opened.Swap(nil); f != nil {
		(*f)()
	}
	return img, err
}

func inLab(t *testing.T, n int, body func(t *testing.T, l *lab)) {
	synctest.Test(t, func(t *testing.T) {
		l := &lab{installs: make([]int, n), cluster: "lab", content: servertest.Noise(rand.New(rand.NewPCG(1, 2)), size)}
		for range n {
			l.racks = append(l.racks, diskstest.NewRack())
			l.racks[len(l.racks)-1].Add(mount, 8<<30)
		}
		l.Cluster = servertest.NewMemCluster(t, n, func(o *server.Options) {
			i := o.ID[0] - 'a'
			o.Cluster, o.DataDir = l.cluster, fmt.Sprint(o.DataDir, "/", l.installs[i])
			o.Disks, o.DiskHost = []disks.Config{{Name: "d0", Path: mount}}, labHost{l.racks[i].Host(o.Files), l}
			o.Logger = slog.New(slog.NewMultiHandler(o.Logger.Handler(), slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelWarn})))
			draw, salt := o.Rand, l.starts.Add(0x9e3779b97f4a7c15)
			o.Rand = func() uint64 { return draw() ^ salt } // or each start would draw the same ids
			if !l.tables {
				o.Volumes = nil
			}
		})
		l.Volume.Size = size
		body(t, l)
	})
}

func (l *lab) await(what string, ok func() bool) {
	l.T.Helper()
	for end := time.Now().Add(2 * time.Minute); !ok(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			st := l.status()
			l.T.Fatalf("never: %s\n%+v\n%+v", what, st.ClusterVolumes, st.Servers)
		}
	}
}

func (l *lab) operator() *client.Client {
	return l.Operator(slices.IndexFunc(l.Servers, func(s *server.Server) bool { return s != nil }))
}

func (l *lab) status() *client.ClusterStatus {
	st, _ := l.operator().ClusterStatus(l.T.Context(), "")
	return &st
}

func (l *lab) is(name string, state client.VolumeState) (v *client.ClusterVolume) {
	l.T.Helper()
	l.await(fmt.Sprint(name, " is ", state), func() bool {
		v = l.status().ClusterVolume(name)
		return v != nil && v.State == state
	})
	time.Sleep(time.Second) // until the images and their descriptions have followed
	return v
}

// create starts all servers, and makes "v" with the lab's content.
func (l *lab) create(q client.CreateRequest, servers ...string) {
	l.T.Helper()
	for i := range l.Servers {
		l.Start(i)
	}
	q.SizeBytes, q.Servers = size, servers
	l.Must(l.operator().Create(l.T.Context(), "v", q))
	l.write(int(servers[0][0]-'a'), "v", 0, l.content)
	l.is("v", client.StateHealthy)
}

func (l *lab) write(i int, name string, off int, data []byte) {
	l.T.Helper()
	conn := l.ConnectTo(i, name)
	defer conn.Close()
	conn.Write(int64(off), data)
	copy(l.content[off:], data)
}

// holds checks a volume on the servers, and that their disks have no second image.
func (l *lab) holds(name string, servers ...int) {
	l.T.Helper()
	l.is(name, client.StateHealthy)
	for _, i := range servers {
		conn := l.ConnectTo(i, name)
		conn.WantRead(0, l.content)
		conn.Close()
		if got := l.read(i, l.image(i)); !bytes.HasPrefix(got, l.content) {
			l.T.Errorf("the image of %s on server %d is wrong", name, i)
		}
	}
}

func (l *lab) drive(i int) *diskstest.Drive { return l.racks[i].At(mount) }

// image returns the path of the only image on a server's drive.
func (l *lab) image(i int) string {
	l.T.Helper()
	images := l.drive(i).Images()
	maps.DeleteFunc(images, func(_ string, length int64) bool { return length == 0 })
	paths := slices.Collect(maps.Keys(images))
	if len(paths) != 1 {
		l.T.Fatalf("server %d has the images %v", i, paths)
	}
	return paths[0]
}

func (l *lab) read(i int, path string) []byte {
	f, err := l.drive(i).Files().Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	p := make([]byte, 4*size)
	n, _ := f.ReadAt(p, 0)
	return p[:n]
}

func (l *lab) spoil(i int, path string, off int64, data []byte) {
	f, err := l.drive(i).Files().Open(path)
	l.Must(nil, err)
	l.Must(f.WriteAt(data, off))
	l.Must(nil, f.Close())
}

func (l *lab) description(i int) disks.Description {
	l.T.Helper()
	time.Sleep(time.Second)
	var file struct{ Content disks.Description }
	l.Must(nil, json.Unmarshal(l.read(i, l.image(i)+".json"), &file))
	return file.Content
}

// reinstall kills the servers at once, and starts them with new data directories.
func (l *lab) reinstall(servers ...int) {
	for _, i := range servers {
		l.Kill(i)
		l.installs[i]++
	}
	l.Start(servers...)
}

// sent returns the bytes that resyncs have fetched from the servers.
func (l *lab) sent(name string, servers ...int) (n uint64) {
	for _, i := range servers {
		_, _, sent := l.Servers[i].Volume(name).Traffic()
		n += sent
	}
	return n
}

func (l *lab) recover(q client.RecoverRequest) client.RecoverReport {
	l.T.Helper()
	r, err := l.operator().Recover(l.T.Context(), q)
	if err != nil {
		l.T.Fatal(err)
	}
	return r
}

func (l *lab) wantText(got any, want ...string) {
	l.T.Helper()
	for _, text := range want {
		if !strings.Contains(fmt.Sprint(got), text) {
			l.T.Errorf("%v\nlacks %q", got, text)
		}
	}
}

func (l *lab) refuses(q client.RecoverRequest, want ...string) {
	l.T.Helper()
	_, err := l.operator().Recover(l.T.Context(), q)
	l.wantText(err, want...)
}

// stays checks that the image is not deleted although its disk is full.
func (l *lab) stays(i int) {
	l.T.Helper()
	before := l.read(i, l.image(i))
	l.drive(i).Fill(0)
	time.Sleep(15 * time.Second)
	l.drive(i).Repair()
	time.Sleep(2 * time.Second) // a journal without a reserve keeps its last reading of the free space for a moment
	if !bytes.Equal(l.read(i, l.image(i)), before) {
		l.T.Errorf("the image on server %d has changed", i)
	}
}

func TestDescriptionFollowsTheVolume(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		l.create(client.CreateRequest{}, "a", "b", "c")
		want := func(i int, name string, bytes int64, standing client.Standing, removed bool) {
			t.Helper()
			if d := l.description(i); d.Cluster != "lab" || d.Volume.IsZero() || d.Name != name || d.Size != bytes || d.Standing != standing || d.Removed != removed {
				t.Errorf("server %d: %+v", i, d)
			}
		}
		want(c, "v", size, client.StandingInSync, false)
		l.Must(l.operator().Rename(t.Context(), "v", client.RenameRequest{To: "w"}))
		want(c, "w", size, client.StandingInSync, false)
		l.Must(l.operator().Resize(t.Context(), "w", client.ResizeRequest{SizeBytes: 2 * size}))
		want(c, "w", 2*size, client.StandingInSync, false)
		l.Kill(c)
		l.Must(nil, l.drive(c).Files().Remove(l.image(c)+".json")) // as 0.3.0 has left it
		l.Start(c)
		l.is("w", client.StateHealthy)
		want(c, "w", 2*size, client.StandingInSync, false)
		l.Must(l.operator().Remove(t.Context(), "w", client.RemoveRequest{}))
		want(c, "w", 2*size, client.StandingInSync, true)
		path := l.image(c)
		l.Servers[c].Lifecycle().Expire(t.Context(), 8*24*time.Hour)
		if l.read(c, path+".json") != nil {
			t.Error("the description outlasts its image")
		}
	})
}

func TestReinstalledServerFetchesOnlyTheDifferencesAndTrustsNothing(t *testing.T) {
	for _, tables := range []bool{false, true} {
		inLab(t, 3, func(t *testing.T, l *lab) {
			if l.tables = tables; tables {
				l.Volume.Name, l.Volume.OnDegraded = "v", roster.Majority
				l.Start(a, b, c)
				l.write(a, "v", 0, l.content)
			} else {
				l.create(client.CreateRequest{}, "a", "b", "c")
			}
			l.Must(l.operator().Resize(t.Context(), "v", client.ResizeRequest{SizeBytes: 2 * size}))
			l.content = append(l.content, l.content...)
			l.write(a, "v", size, l.content[:size])
			time.Sleep(time.Second)
			old := l.image(c)
			l.Kill(c)
			l.spoil(c, old, 5*resync.Block, []byte("rot"))
			l.write(a, "v", 0, bytes.Repeat([]byte("new!"), 1024))
			l.reinstall(c)
			l.holds("v", c)
			if sent := l.sent("v", a, b); l.image(c) != old || sent > 2*resync.Block {
				t.Errorf("%d bytes have traveled into %s; the old image is %s", sent, l.image(c), old)
			}
			if st := servertest.StatusOf(l.Servers[c].Volume("v")); st.Scrub.Unchecked || len(l.status().Servers[c].Found()) > 0 {
				t.Errorf("blocks lack checksums, or the image counts as found: %+v", st.Scrub)
			}
		})
	}
}

// moveDisk gives the drive of a server that is off to another, which is reinstalled.
func (l *lab) moveDisk(from, to int) {
	l.T.Helper()
	l.Kill(to)
	l.racks[to].Mount(mount, l.drive(from))
	l.installs[to]++
	l.Start(to)
	l.await("the status asks for the marker", func() bool {
		return strings.Contains(l.status().Servers[to].Next, "blockrepl disk add "+mount+" --adopt")
	})
	l.Must(l.drive(to).Files().Create("/blockrepl-adopt"))
	l.await("the image is found", func() bool { return len(l.status().Servers[to].Found()) == 1 })
}

func TestAnotherServerBeginsWithTheDiskAndTheFirstDistrustsItThen(t *testing.T) {
	inLab(t, 4, func(t *testing.T, l *lab) {
		l.create(client.CreateRequest{}, "a", "b", "c")
		l.Kill(c)
		l.moveDisk(c, d)
		l.stays(d)
		l.Must(servertest.Command[client.MemberReport](t.Context(), l.Servers[a].Volume("v"), "member", `{"server":"d","role":"copy","yes":true}`))
		l.await("d is in sync", func() bool { return slices.Contains(l.status().ClusterVolume("v").InSync, "d") })
		if l.image(d); l.sent("v", a, b) > 0 {
			t.Errorf("%d bytes have traveled", l.sent("v", a, b))
		}
		l.Kill(d)
		l.spoil(d, l.image(d), 7*resync.Block+5000, []byte("written by d"))
		l.Must(l.drive(c).Files().Create("/blockrepl-adopt"))
		l.Start(c)
		l.await("c is in sync", func() bool { return slices.Contains(l.status().ClusterVolume("v").InSync, "c") })
		if !bytes.Equal(l.read(c, l.image(c)), l.content) {
			t.Error("c has believed an image that d has changed")
		}
		// Samples and scrubs find the change in so small an image too, but in a large one only by luck, or late.
		if !l.distrusted.Load() {
			t.Error("c has not distrusted the image for its description")
		}
	})
}

func TestOnlyImageStaysUntilItIsRecovered(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		l.create(client.CreateRequest{Shared: true}, "c")
		l.Must(l.operator().Rename(t.Context(), "v", client.RenameRequest{To: "w"}))
		l.Must(l.operator().Set(t.Context(), "w", client.SetRequest{Label: new("books")}))
		time.Sleep(time.Second)
		l.reinstall(c)
		v := l.is("w", client.StateUnreachable)
		if l.wantText(v.Reason+v.Next, l.image(c), "blockrepl volume recover w"); strings.Contains(v.Next, "remove") {
			t.Errorf("next: %s", v.Next)
		}
		l.stays(c)
		_, err := l.operator().DiscardImage(t.Context(), client.DiscardRequest{Path: mount + l.image(c)})
		l.wantText(err, "is kept")
		l.recover(client.RecoverRequest{Volume: "w", DryRun: true})
		l.is("w", client.StateUnreachable)
		r := l.recover(client.RecoverRequest{Volume: "w"})
		l.holds("w", c)
		if now := l.status().ClusterVolume("w"); len(r.Warnings) > 0 || now.UUID == v.UUID || !now.Shared || now.Label != "books" {
			t.Errorf("%+v after %+v", now, r)
		}
		log := l.Servers[c].Directory().Metadata().Holders("w")[0].Terms
		if !slices.ContainsFunc(log, func(e terms.Event) bool { return e.Cause == terms.Recovered && e.Origin.Volume.String() == v.UUID }) {
			t.Errorf("the terms do not name the predecessor %s: %+v", v.UUID, log)
		}
		l.write(c, "w", 4096, bytes.Repeat([]byte("new!"), 1024))
		l.Kill(c)
		l.Start(c)
		l.holds("w", c)

		// The old data directory returns, and expires its removed volume.
		l.Kill(c)
		l.installs[c]--
		l.Start(c)
		l.await("the former volume is set aside", func() bool { return len(l.Servers[c].Lifecycle().Removed()) == 1 })
		l.Servers[c].Lifecycle().Expire(t.Context(), 8*24*time.Hour)
		l.stays(c)
		l.recover(client.RecoverRequest{Volume: "w"})
		l.holds("w", c)
	})
}

func TestVolumeReturnsFromItsNewestImageAfterAllServersAreReinstalled(t *testing.T) {
	for _, tables := range []bool{false, true} {
		inLab(t, 3, func(t *testing.T, l *lab) {
			l.create(client.CreateRequest{}, "a", "b", "c")
			l.Kill(a)
			l.is("v", client.StateDegraded)
			l.write(b, "v", 0, bytes.Repeat([]byte("new!"), 1024))
			time.Sleep(time.Second)
			l.Kill(b)
			l.Kill(c)
			l.tables, l.Volume.Name, l.installs = tables, "v", []int{1, 1, 1}
			l.Start(a, b)
			l.wantText(l.is("v", client.StateUnreachable).Next, "blockrepl volume recover v")
			l.refuses(client.RecoverRequest{Volume: "v"}, "--no-majority")
			l.Start(c)
			time.Sleep(time.Second)
			r := l.recover(client.RecoverRequest{Volume: "v"})
			l.holds("v", a, b, c)
			if sent := l.sent("v", a, b, c); r.Image.Server == "a" || sent > resync.Block {
				t.Errorf("%d bytes have traveled after %+v", sent, r)
			}
			l.Kill(int(r.Image.Server[0] - 'a'))
			l.is("v", client.StateDegraded)
		})
	}
}

func TestSurvivingCopyIsGivenUpOnlyOnRequest(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		l.create(client.CreateRequest{}, "a", "b", "c")
		l.Kill(c)
		l.is("v", client.StateDegraded)
		l.write(a, "v", 0, bytes.Repeat([]byte("new!"), 1024))
		time.Sleep(time.Second)
		l.reinstall(a, b)
		l.Start(c)
		l.await("the status names the images", func() bool {
			v := l.status().ClusterVolume("v")
			return v != nil && v.State != client.StateUnreachable && strings.Contains(v.Next, "volume recover v")
		})
		l.stays(a)
		l.refuses(client.RecoverRequest{Volume: "v"}, "server c has a copy", "--accept-loss")
		l.recover(client.RecoverRequest{Volume: "v", AcceptLoss: true})
		l.holds("v", a, b)
	})
}

func TestImageThatIsNewerThanAPromotedCopyIsKeptAndNamed(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		l.create(client.CreateRequest{Witnesses: []string{"c"}}, "a", "b")
		l.Kill(b)
		l.is("v", client.StateDegraded)
		l.write(a, "v", 0, bytes.Repeat([]byte("new!"), 1024))
		time.Sleep(time.Second)
		newer := l.image(a)
		l.reinstall(a)
		l.Start(b)
		time.Sleep(5 * time.Second)
		l.Must(l.Operator(b).Promote(t.Context(), "v", client.PromoteRequest{AcceptLoss: true, OldMasterDead: true}))
		l.is("v", client.StateHealthy)
		time.Sleep(15 * time.Second)
		if !bytes.Equal(l.read(a, newer), l.content) {
			t.Fatal("the newer image was overwritten or deleted")
		}
		l.wantText(l.status().Servers[a], "a forced promotion has given up", "volume recover v-found1 --from "+mount+newer)
	})
}

func TestImageOfARemovedVolumeGoesWithItUnlessThatWasGivenUp(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		l.create(client.CreateRequest{}, "a", "b", "c")
		l.Kill(c)
		l.is("v", client.StateDegraded)
		l.Must(l.operator().Remove(t.Context(), "v", client.RemoveRequest{}))
		l.reinstall(c)
		l.stays(c)
		if st := l.status(); len(st.ClusterVolumes) > 0 || st.Servers[c].Reason != "" {
			t.Errorf("the image of a removed volume makes trouble: %+v", st)
		}
		l.Servers[a].Lifecycle().Expire(t.Context(), 8*24*time.Hour)
		l.await("the image is deleted", func() bool { return len(l.drive(c).Images()) == 0 })

		l.Must(l.operator().Create(t.Context(), "sole", client.CreateRequest{SizeBytes: size, Servers: []string{"c"}}))
		l.write(c, "sole", 0, l.content)
		time.Sleep(time.Second)
		l.reinstall(c)
		l.is("sole", client.StateUnreachable)
		l.Must(l.operator().Remove(t.Context(), "sole", client.RemoveRequest{Disconnect: true, NoMajority: true}))
		l.stays(c)
		l.wantText(l.status().Servers[c], "which was given up", "volume recover sole --from")
		l.Must(l.operator().DiscardImage(t.Context(), client.DiscardRequest{Path: mount + l.image(c), AcceptLoss: true}))
		l.await("the image is deleted", func() bool { return len(l.drive(c).Images()) == 0 })
	})
}

func TestImageWithoutAValidDescriptionIsNeitherUsedNorDeleted(t *testing.T) {
	for name, harm := range map[string]func(l *lab, path string){
		"missing": func(l *lab, path string) { l.Must(nil, l.drive(c).Files().Remove(path)) },
		"damaged": func(l *lab, path string) { l.spoil(c, path, 60, []byte("x")) },
		"huge":    func(l *lab, path string) { l.spoil(c, path, 3<<20, []byte("x")) },
	} {
		t.Run(name, func(t *testing.T) {
			inLab(t, 3, func(t *testing.T, l *lab) {
				l.create(client.CreateRequest{}, "a", "b", "c")
				l.Kill(c)
				old := l.image(c)
				harm(l, old+".json")
				l.reinstall(c)
				l.is("v", client.StateHealthy)
				time.Sleep(10 * time.Second)
				l.wantText(l.status().Servers[c], "no description", "volume recover found1 --from "+mount+old+" --accept-loss")
				l.refuses(client.RecoverRequest{Volume: "v", From: mount + old}, "another name")
				l.refuses(client.RecoverRequest{Volume: "found1", From: mount + old}, "--accept-loss") // it has no log
				l.recover(client.RecoverRequest{Volume: "found1", From: mount + old, AcceptLoss: true})
				conn := l.ConnectTo(c, "found1")
				defer conn.Close()
				conn.WantRead(0, l.content)
			})
		})
	}
}

func TestImageOfAnotherClusterIsRecoveredOnlyByItsPath(t *testing.T) {
	inLab(t, 1, func(t *testing.T, l *lab) {
		l.create(client.CreateRequest{}, "a")
		l.cluster = "other"
		l.moveDisk(a, a)
		l.stays(a)
		l.wantText(l.status().Servers[a], "v in cluster lab", "volume recover v --from")
		l.refuses(client.RecoverRequest{Volume: "v"}, "has found an image of v")
		l.recover(client.RecoverRequest{Volume: "v", From: mount + l.image(a)})
		l.holds("v", a)
	})
}

func TestQuotaRefusesARecoveryBeforeThePredecessorIsGivenUp(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		l.create(client.CreateRequest{}, "c")
		former := l.Servers[c].Volume("v").UUID()
		l.Must(l.operator().CreateProject(t.Context(), "shop", client.ProjectRequest{Patterns: []string{"v"}}))
		l.Must(l.operator().SetProject(t.Context(), "shop", client.ProjectRequest{SizeBytes: new(int64(size / 2))}))
		l.reinstall(c)
		time.Sleep(15 * time.Second)
		for _, dryRun := range []bool{true, false} {
			_, err := l.operator().Recover(t.Context(), client.RecoverRequest{Volume: "v", DryRun: dryRun})
			l.wantText(err, "project shop has a quota")
			if listed, _ := l.Servers[a].Directory().Metadata().Volume(former); !client.IsRefusal(err) || listed.IsRemoved() {
				t.Fatalf("got %v, and the predecessor is %s", err, listed.State)
			}
		}
		// The recovered volume takes the room of its predecessor.
		l.Must(l.operator().SetProject(t.Context(), "shop", client.ProjectRequest{SizeBytes: new(int64(size))}))
		l.recover(client.RecoverRequest{Volume: "v"})
		l.holds("v", c)
	})
}
