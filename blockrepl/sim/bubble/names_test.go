package bubble

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Promise 10: a name opens the volume that has it now, and the cluster knows each volume until it is removed.

// at runs f on a server, which must be running.
func (f *fleet) at(name string, do func(context.Context, *server.Server)) {
	p := f.host(name).process()
	if !p.use(func(ctx context.Context) { do(ctx, p.srv) }) {
		f.fatalf("%s is off", name)
	}
}

// typed sends a command about a volume to a server. id may be zero.
func (f *fleet) typed(at, volume string, id record.VolumeID, what string, request, report any) error {
	p, err := f.host(at).process(), errOff
	alive := p.use(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, commandTimeout)
		defer cancel()
		err = p.send(ctx, volume, id, what, request, report)
	})
	if !alive {
		err = errOff
	}
	f.tracef("%s: %s %s %v %+v: %v", at, what, volume, id, request, err)
	return err
}

func (f *fleet) mustType(at, volume, what string, request any) {
	if err := f.typed(at, volume, record.VolumeID{}, what, request, new(any)); err != nil {
		f.fatalf("%s %s at %s: %v", what, volume, at, err)
	}
}

// createOn creates a volume without a client on the servers named by the letters.
func (f *fleet) createOn(at, name, servers string, force bool) (id record.VolumeID, err error) {
	var r client.CreateReport
	q := client.CreateRequest{SizeBytes: fleetSectors * sector, Servers: strings.Split(servers, ""), HealAfterSeconds: new(int64(fleetHealAfter.Seconds())), IgnoreSpace: force, NoMajority: force}
	if err = f.typed(at, name, id, "create", q, &r); err == nil {
		err = id.UnmarshalText([]byte(r.UUID))
	}
	return id, err
}

func (f *fleet) mustCreateOn(name, servers string) record.VolumeID {
	id, err := f.createOn(servers[:1], name, servers, false)
	if err != nil {
		f.fatalf("create %s: %v", name, err)
	}
	return id
}

func (f *fleet) resolve(at, name string) (record.VolumeID, error) {
	return f.host(at).process().resolve(name)
}

// resolve finds a volume as a client of that server does, but waits only briefly.
func (p *process) resolve(name string) (id record.VolumeID, err error) {
	if !p.use(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, 2*peerTimeout)
		defer cancel()
		id, err = p.srv.Lifecycle().Resolve(ctx, name, record.VolumeID{}, false)
	}) {
		err = errOff
	}
	return id, err
}

func (f *fleet) poll(at string) (s client.ClusterStatus) {
	f.at(at, func(ctx context.Context, _ *server.Server) { s = f.host(at).process().door.PollStatus(ctx, "") })
	return s
}

// cutOff separates the servers named by the letters from the others.
func (f *fleet) cutOff(side string) {
	f.tracef("%s are cut off", side)
	for _, a := range f.machines {
		for _, b := range f.machines {
			if strings.Contains(side, a.name) != strings.Contains(side, b.name) {
				f.net.block(a.name, b.name, true)
			}
		}
	}
}

func (f *fleet) crashAll(servers string) {
	for _, name := range servers {
		f.host(string(name)).crash(100)
	}
	time.Sleep(4 * peerTimeout)
}

// replace has the operator put server by in the place of old.
func (f *fleet) replace(volume, old, by string) {
	f.mustType("a", volume, "member", client.MemberRequest{Server: by, Role: "copy"})
	f.until(peerTimeout/2, func() string {
		if status := f.lead(volume); !status.Config.HasInSync(f.host(by).id) || status.Changing {
			return by + " is not in sync"
		}
		return ""
	})
	f.mustType("a", volume, "member", client.MemberRequest{Server: old})
}

func TestReturningServerNeverOpensTheOldVolumeByAReusedName(t *testing.T) {
	for _, what := range []string{"rename", "remove"} {
		inFleet(t, seedOf(), 5, 1, func(f *fleet) {
			old := f.mustCreateOn("v", "abc")
			f.crashAll("c")
			f.replace("v", "c", "d")
			f.mustType("a", "v", what, map[string]any{"rename": client.RenameRequest{To: "kept"}, "remove": client.RemoveRequest{}}[what])
			now := f.mustCreateOn("v", "eab")
			f.cutOff("c")
			f.bootAll()
			if id, err := f.resolve("c", "v"); !errors.Is(err, lifecycle.ErrUnconfirmed) {
				f.errorf("%s: alone, c opens %v: %v", what, id, err)
			}
			f.net.heal()
			f.until(peerTimeout/10, func() string {
				if id, err := f.resolve("c", "v"); err != nil {
					return err.Error()
				} else if id != now {
					f.errorf("%s: c opens the old volume", what)
				}
				return ""
			})
			time.Sleep(peerTimeout)
			f.at("c", func(_ context.Context, s *server.Server) {
				if e, _ := s.Lifecycle().Entry(old); s.VolumeByID(old) != nil || !e.IsFormerCopy() {
					f.errorf("%s: c has not set its copy aside: %+v", what, e)
				}
			})
		})
	}
}

func TestVolumeOpensWithItsOwnMajorityButChangesNeedTheClusters(t *testing.T) {
	inFleet(t, seedOf(), 5, 1, func(f *fleet) {
		want := f.mustCreateOn("v", "abc")
		f.crashAll("ade")
		time.Sleep(4 * peerTimeout)
		for _, at := range []string{"b", "c"} {
			if id, err := f.resolve(at, "v"); id != want {
				f.errorf("%s opens %v: %v", at, id, err)
			}
		}
		_, err := f.createOn("b", "w", "bc", false)
		for _, err := range []error{err, f.typed("c", "v", want, "rename", client.RenameRequest{To: "w"}, new(any)), f.typed("c", "v", want, "remove", client.RemoveRequest{}, new(any))} {
			if err == nil || !strings.Contains(err.Error(), "start 1 of a, d, e") {
				f.errorf("without a majority of the cluster: %v", err)
			}
		}
	})
}

func TestRemovalTypedAtAFormerMemberIsDecidedAtTheMaster(t *testing.T) {
	inFleet(t, seedOf(), 4, 1, func(f *fleet) {
		id := f.mustCreateOn("v", "abc")
		f.replace("v", "c", "d")
		f.at("d", func(ctx context.Context, s *server.Server) {
			if _, err := s.Volume("v").Connect(ctx, volume.ClientInfo{Identity: "x"}); err != nil {
				f.errorf("connect: %v", err)
			}
		})
		if err := f.typed("c", "v", record.VolumeID{}, "remove", client.RemoveRequest{}, new(any)); err == nil || !strings.Contains(err.Error(), "clients are attached") {
			f.errorf("under a client: %v", err)
		}
		f.at("c", func(_ context.Context, s *server.Server) {
			if v := s.VolumeByID(id); v == nil || !s.Lifecycle().IsStale(v) {
				f.errorf("c has dropped its copy at once, or would serve it")
			}
		})
		time.Sleep(11 * time.Minute)
		if len(f.statuses("v")) != 3 {
			f.errorf("c has not set its copy aside")
		}
	})
}

func TestGivenUpVolumeStaysRemovedAndAForcedNameIsAConflict(t *testing.T) {
	inFleet(t, seedOf(), 5, 1, func(f *fleet) {
		lost := f.mustCreateOn("v", "de")
		time.Sleep(peerTimeout)
		f.cutOff("de")
		time.Sleep(4 * peerTimeout)
		if _, err := f.createOn("a", "v", "abc", true); err == nil {
			f.errorf("the name of an unreachable volume was given away")
		}
		if err := f.typed("a", "v", record.VolumeID{}, "remove", client.RemoveRequest{}, new(any)); err == nil || !strings.Contains(err.Error(), "--no-majority") {
			f.errorf("removed without force: %v", err)
		}
		f.mustType("d", "v", "rename", client.RenameRequest{To: "other", NoMajority: true})
		f.mustType("a", "v", "remove", client.RemoveRequest{Disconnect: true, NoMajority: true})
		first := f.mustCreateOn("w", "abc")
		second, err := f.createOn("d", "w", "de", true)
		f.net.heal()
		time.Sleep(10 * peerTimeout)
		f.at("d", func(ctx context.Context, s *server.Server) {
			if e, _ := s.Lifecycle().Entry(lost); !e.IsRemoved() || e.IsFormerCopy() || e.Left != lifecycle.RemovedKept || err != nil {
				f.errorf("d has %+v; %v", e, err)
			}
			if id, err := s.Lifecycle().Resolve(ctx, "w", first, false); id != first {
				f.errorf("by id: %v", err)
			}
		})
		if id, err := f.resolve("a", "w"); err == nil {
			f.errorf("one of two volumes opens by name: %v", id)
		}
		list := f.poll("b").ClusterVolumes
		if len(list) != 2 || slices.ContainsFunc(list, func(v client.ClusterVolume) bool {
			return v.State == client.StateHealthy || !strings.Contains(v.Reason, first.String()) || !strings.Contains(v.Reason, second.String())
		}) {
			f.fatalf("the status has %+v", list)
		}
		advice := strings.Fields(list[0].Next)
		f.mustType("c", advice[len(advice)-2], "rename", client.RenameRequest{To: "x"})
		if id, err := f.resolve("e", "w"); id.String() != list[1].UUID {
			f.errorf("after the rename, e opens %v: %v", id, err)
		}
	})
}

// The data directories of 0.2.0 lack the file.
func TestDirectoryIsBuiltFromWhatTheServersHave(t *testing.T) {
	inBubble(t, seedOf(), 3, func(w *world) {
		f := &fleet{world: w}
		w.bootAll()
		w.awaitHealthy()
		f.mustCreateOn("first", "bc")
		f.mustType("a", "first", "rename", client.RenameRequest{To: "made"})
		f.crashAll("abc")
		for _, m := range w.machines {
			if err := m.mem.Remove(path.Join(dataDir, "directory")); err != nil {
				w.fatalf("%v", err)
			}
		}
		w.bootAll()
		w.awaitHealthy()
		time.Sleep(4 * peerTimeout)
		f.at("a", func(_ context.Context, s *server.Server) {
			list := s.Directory().Metadata().Volumes(directory.Living)
			if len(list) != 2 || list[0].Name != "made" || len(list[0].Members) != 2 || list[1].Name != volumeName || list[1].Size != sectors*sector {
				w.errorf("the directory has %+v", list)
			}
		})
	})
}
