package bubble

import (
	"context"
	"math"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Promise 10, while the servers of the cluster change.

func (f *fleet) retire(at, id string) (err error) {
	f.at(at, func(ctx context.Context, _ *server.Server) {
		err = f.host(at).process().post(ctx, "/v1/retire", client.RetireRequest{Server: id}, new(any))
	})
	return err
}

func (f *fleet) awaitMembers(volume, want string) {
	f.until(peerTimeout/2, func() string {
		if status := f.lead(volume); f.members(volume) != want || status.Changing || len(status.Config.OutOfSync()) > 0 {
			return volume + " is on " + f.members(volume)
		}
		return ""
	})
}

// A hung server makes the retirement slow, so that the other command comes between its check and its end.
func TestRetiredServerGetsNoPartInAVolume(t *testing.T) {
	for _, c := range []struct {
		volume, what string
		request      any
	}{
		{"new", "create", client.CreateRequest{SizeBytes: fleetSectors * sector, Servers: []string{"e"}}},
		{"v", "member", client.MemberRequest{Server: "e", Role: "copy"}},
		{"removed", "restore", client.RestoreRequest{}},
	} {
		inFleet(t, seedOf(), 5, 1, func(f *fleet) {
			f.mustCreateOn("v", "bd")
			f.mustCreateOn("removed", "be")
			f.mustType("b", "removed", "remove", client.RemoveRequest{})
			f.net.pause("c", true)
			var retiring sync.WaitGroup
			var retired error
			retiring.Go(func() { retired = f.retire("a", "e") })
			time.Sleep(peerTimeout / 4)
			err := f.typed("b", c.volume, record.VolumeID{}, c.what, c.request, new(any))
			if retiring.Wait(); retired != nil || err == nil || !strings.Contains(err.Error(), "retiring server e") {
				f.errorf("retire: %v; %s: %v", retired, c.what, err)
			}
			f.net.pause("c", false)
		})
	}
}

func TestMoveWaitsForARetirementThatIsThenRefused(t *testing.T) {
	inFleet(t, seedOf(), 4, 1, func(f *fleet) {
		f.mustCreateOn("v", "abc")
		f.at("b", func(ctx context.Context, s *server.Server) {
			release, err := s.Directory().ClaimRetirement(ctx, false, f.host("d").id)
			if err != nil {
				f.errorf("claim: %v", err)
				return
			}
			defer release()
			f.crashAll("c")
			if time.Sleep(2 * fleetHealAfter); strings.Contains(f.members("v"), "d") {
				f.errorf("v was healed onto a server that is being retired")
			}
		})
		f.awaitMembers("v", "a b d")
	})
}

func TestEmptiedServerVotesNoNameAway(t *testing.T) {
	inFleet(t, seedOf(), 3, 1, func(f *fleet) {
		f.crashAll("c")
		want := f.mustCreateOn("db", "a")
		f.crashAll("ab")
		f.host("b").mem = vfs.NewCrashableMem()
		for _, name := range []string{"b", "c"} {
			if err := f.host(name).boot(); err != nil {
				f.fatalf("start %s: %v", name, err)
			}
		}
		time.Sleep(4 * peerTimeout)
		for _, at := range []string{"b", "c"} {
			if _, err := f.createOn(at, "db", "c", false); err == nil || !strings.Contains(err.Error(), "the directory of b is new") || !strings.Contains(err.Error(), "start a;") {
				f.errorf("create at %s: %v", at, err)
			}
		}
		f.bootAll()
		time.Sleep(4 * peerTimeout)
		f.crashAll("a")
		f.mustCreateOn("other", "bc")
		if id, err := f.resolve("b", "db"); id != want {
			f.errorf("b opens %v: %v", id, err)
		}
	})
}

// Server c hears of the first removal after the second, and has never had the second volume.
func TestRestoreBringsBackTheNamesakeThatWasRemovedLast(t *testing.T) {
	inFleet(t, seedOf(), 5, 1, func(f *fleet) {
		f.mustCreateOn("db", "abc")
		f.crashAll("c")
		f.mustType("a", "db", "remove", client.RemoveRequest{})
		f.host("d").wall.Store(int64(-time.Hour))
		want := f.mustCreateOn("db", "d")
		f.mustType("a", "db", "remove", client.RemoveRequest{})
		f.bootAll()
		f.crashAll("d")
		if err := f.typed("c", "db", record.VolumeID{}, "restore", client.RestoreRequest{}, new(any)); err == nil || !strings.Contains(err.Error(), "start d") {
			f.errorf("without the server of the last one: %v", err)
		}
		f.bootAll()
		time.Sleep(4 * peerTimeout)
		for _, at := range []string{"c", "a", "e"} {
			f.mustType(at, "db", "restore", client.RestoreRequest{})
			if id, err := f.resolve(at, "db"); id != want {
				f.errorf("%s has restored %v: %v", at, id, err)
			}
			f.mustType(at, "db", "remove", client.RemoveRequest{})
		}
	})
}

func TestUndeleteOutlastsAnImageErrorWithoutARestart(t *testing.T) {
	for name, kinds := range map[string][]errorfs.OpKind{"rename": {errorfs.OpRename}, "sync": syncs} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, seedOf(), 3, 1, func(f *fleet) {
				id := f.mustCreateOn("db", "abc")
				f.mustType("a", "db", "remove", client.RemoveRequest{})
				time.Sleep(4 * peerTimeout)
				disk, failure := f.host("c").process().disk, &fault{place: "images", kinds: kinds, err: syscall.EIO}
				disk.arm(failure)
				f.mustType("a", "db", "restore", client.RestoreRequest{})
				time.Sleep(4 * peerTimeout)
				if disk.hits(failure) == 0 {
					f.errorf("c has met no error")
				}
				f.at("c", func(_ context.Context, s *server.Server) {
					if v := s.Volume("db"); v == nil || v.ID() != id {
						f.errorf("c does not run the volume")
					}
				})
				if images := f.host("c").process().images(); !slices.Equal(images, []string{"db.img"}) {
					f.errorf("c has the images %q", images)
				}
			})
		})
	}
}

func TestUndeletedVolumeDoesNotExpireWhileItsImageCannotBeRenamed(t *testing.T) {
	inFleet(t, seedOf(), 3, 1, func(f *fleet) {
		id := f.mustCreateOn("db", "c")
		f.mustType("c", "db", "remove", client.RemoveRequest{})
		disk := f.host("c").process().disk
		disk.arm(&fault{place: "images", kinds: []errorfs.OpKind{errorfs.OpRename}, times: math.MaxInt, err: syscall.ENOSPC})
		if err := f.typed("c", "db", record.VolumeID{}, "restore", client.RestoreRequest{}, new(any)); err == nil {
			f.errorf("the undelete has met no error")
		}
		f.at("c", func(ctx context.Context, s *server.Server) { s.Lifecycle().Expire(ctx, lifecycle.RemovedKept) })
		disk.disarm()
		time.Sleep(time.Minute)
		f.at("c", func(_ context.Context, s *server.Server) {
			if v := s.Volume("db"); v == nil || v.ID() != id {
				f.errorf("c does not run the volume")
			}
		})
	})
}

func TestRenamedVolumeHealsOntoItsFormerCopy(t *testing.T) {
	inFleet(t, seedOf(), 4, 1, func(f *fleet) {
		id := f.mustCreateOn("db", "abc")
		f.drain(f.host("c"), true)
		f.awaitMembers("db", "a b d")
		time.Sleep(4 * peerTimeout)
		f.drain(f.host("c"), false)
		f.mustType("a", "db", "rename", client.RenameRequest{To: "shop"})
		f.crashAll("d")
		f.awaitMembers("shop", "a b c")
		f.at("a", func(_ context.Context, s *server.Server) {
			if d, _ := s.Directory().Metadata().Volume(id); d.State != directory.Living || d.Name != "shop" {
				f.errorf("the directory has %+v", d)
			}
		})
		f.crashAll("c")
		files, err := f.host("c").mem.List(path.Join(dataDir, "images"))
		if files = slices.DeleteFunc(files, func(name string) bool { return !strings.Contains(name, ".img") }); len(files) != 1 {
			f.errorf("c has the images %q: %v", files, err)
		}
	})
}

func TestServerThatIsCutOffDeniesNothing(t *testing.T) {
	inFleet(t, seedOf(), 3, 1, func(f *fleet) {
		f.mustCreateOn("known", "a")
		time.Sleep(peerTimeout)
		f.cutOff("c")
		time.Sleep(4 * peerTimeout)
		f.mustCreateOn("new", "a")
		f.mustCreateOn("removed", "a")
		f.mustType("a", "removed", "remove", client.RemoveRequest{})
		for _, c := range []struct {
			at, volume, what string
			request          any
			want             string
		}{
			{"c", "known", "bookmark", client.SnapshotRequest{Name: "b"}, "none of the servers of volume known answers"},
			{"c", "new", "bookmark", client.SnapshotRequest{Name: "b"}, "cannot know whether there is a volume new"},
			{"c", "removed", "restore", client.RestoreRequest{}, "cannot know whether there is a removed volume"},
			{"a", "typo", "bookmark", client.SnapshotRequest{Name: "b"}, "has no volume"},
		} {
			if err := f.typed(c.at, c.volume, record.VolumeID{}, c.what, c.request, new(any)); err == nil || !strings.Contains(err.Error(), c.want) {
				f.errorf("%s %s at %s: got %v, want %q", c.what, c.volume, c.at, err, c.want)
			}
		}
		for at, doubts := range map[string]bool{"a": false, "c": true} {
			f.at(at, func(ctx context.Context, s *server.Server) {
				got, err := relay.Get[client.ClusterStatus](ctx, s.Relay, s.ID(), "/v1/status?cluster=1")
				if err != nil || (got.Incomplete != "") != doubts {
					f.errorf("the status at %s is incomplete: %q, %v", at, got.Incomplete, err)
				}
			})
		}
	})
}
