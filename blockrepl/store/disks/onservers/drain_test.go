package disks_test

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// "Can be pulled" was said after the only copy had moved to another directory of the same drive.
func TestDiskCannotBePulledWhileItsDriveIsInUse(t *testing.T) {
	drive, err := os.MkdirTemp("/dev/shm", "drive")
	if err != nil {
		t.Skip("needs a second file system:", err)
	}
	defer os.RemoveAll(drive)
	synctest.Test(t, func(t *testing.T) {
		l := &lab{tables: []disks.Config{{Name: "x", Path: drive + "/x"}, {Name: "y", Path: drive + "/y"}}}
		l.Cluster = servertest.NewDiskCluster(t, 1, func(o *server.Options) { o.Volumes, o.Disks = nil, l.tables })
		for _, d := range l.tables {
			l.Must(nil, os.Mkdir(d.Path, 0o700))
		}
		l.Start(0)
		if l.set().Carries("x", l.Options(0).DataDir) {
			t.Skip("the temporary directory is in /dev/shm")
		}
		l.Must(l.Servers[0].CreateVolume(t.Context(), volume.Options{Name: "v", Size: 1 << 20}, true))
		l.write(0, "v", "first")
		drain := func(disk string) (r client.MoveReport) {
			l.Must(l.Operator(0).DrainDisk(t.Context(), client.DiskDrainRequest{Server: "a", Disk: disk}))
			l.await(disk+" is drained", func() bool {
				r, err = l.Operator(0).CopyMoves(t.Context(), "a/"+disk)
				return err == nil && len(r.Moves) == 0
			})
			return r
		}
		first := l.diskOf("v")
		second := map[string]string{"x": "y", "y": "x"}[first]
		if r := drain(first); l.diskOf("v") != second || !strings.HasSuffix(r.Next, "disk drain a/"+second) {
			t.Errorf("the copy is on %s, and the drain ends with %+v", l.diskOf("v"), r)
		}
		other := disks.Config{Name: "other", Path: t.TempDir()}
		l.Must(nil, l.Servers[0].UseDisks(append(l.tables, other)))
		if r := drain(second); l.diskOf("v") != "other" || r.Stays != "" {
			t.Errorf("the copy is on %s, and the last drain of the drive ends with %+v", l.diskOf("v"), r)
		}
		// The empty disk beside it looks better than the other drive, which has a copy.
		l.Must(nil, errors.Join(l.set().SetDraining("x", false), l.set().SetDraining("y", false)))
		l.Must(nil, l.Servers[0].UseDisks([]disks.Config{{Name: "x", Path: drive + "/x", Tags: []string{"t"}}, l.tables[1], other}))
		l.Must(l.Servers[0].CreateVolume(t.Context(), volume.Options{Name: "w", Size: 1 << 20, Placement: roster.Placement{Tags: "t"}}, true))
		other.Tags = []string{"t"}
		l.Must(nil, l.Servers[0].UseDisks([]disks.Config{l.tables[0], {Name: "y", Path: drive + "/y", Tags: other.Tags}, other}))
		drain("x")
		if l.diskOf("w") != "other" {
			t.Errorf("the copy has moved to %s, although another drive had space", l.diskOf("w"))
		}
		if stays, _ := l.Servers[0].Storage().DiskStays(t.Context(), l.Addrs[0].ID, "other"); !strings.Contains(stays.Why, "data directory") {
			t.Errorf("a disk beside the data directory: %+v", stays)
		}
		l.Kill(0)
	})
}

// Bug: the copy on the dead disk counted as one side of a split brain, so it never left its server.
func TestReplacedCopyOnADeadDiskLeavesAfterAForcedPromotion(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		ctx := t.Context()
		l.tables = l.tables[:1]
		l.Start(0, 1, 2)
		l.linked()
		l.Must(l.Operator(0).Create(ctx, "v", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b"}}))
		l.write(0, "v", "first")
		l.drives["d0"].Fail()
		l.state("d0", disks.Failed)
		l.await("b is promoted", func() bool {
			_, err := l.Operator(1).Promote(ctx, "v", client.PromoteRequest{OldMasterDead: true})
			return err == nil
		})
		l.Must(nil, l.set().SetDraining("d0", true))
		l.await("c has replaced a", func() bool { return slices.Equal(l.status(1, "v").Members, []string{"b", "c"}) })
		l.await("a has set its copy aside", func() bool { return l.Servers[0].Volume("v") == nil })
		l.reads(2, "v", "first")
	})
}
