package disks_test

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: until the next probe, a failed disk passed for a bad sector, and the client of the only copy got EIO.
func TestReadOfTheOnlyCopyGetsNoErrorFromAFailedDisk(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.Start(0, 1, 2)
		l.Must(l.Servers[0].CreateVolume(t.Context(), volume.Options{Name: "one", Size: 1 << 20, Servers: []record.ServerID{l.Addrs[0].ID}}, false))
		l.write(0, "one", "only")
		time.Sleep(10*time.Second + 7*time.Millisecond) // past the checkpoint, and between two probes
		c, disk := l.ConnectTo(0, "one"), l.diskOf("one")
		l.drives[disk].Fail()
		if err := c.ReadAt(t.Context(), make([]byte, 4096), 8192); !errors.Is(err, volume.ErrAborted) {
			t.Errorf("got %v, want no reply", err)
		}
		l.state(disk, disks.Failed)
		l.repair(disk)
		l.await("the volume is back", func() bool { return l.Servers[0].Volume("one").State().Serving })
		if got := l.ConnectTo(0, "one").Read(8192, 4096); !bytes.Equal(got, block("only")) {
			t.Errorf("got %q after the disk's return", got[:16])
		}
	})
}

// Bug: while the disk of the only copy was away, the volume had "no snapshots", and each of them was not found.
func TestSnapshotsOnAFailedDiskAreNotDenied(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.Start(0, 1, 2)
		l.Must(l.Servers[0].CreateVolume(t.Context(), volume.Options{Name: "one", Size: 1 << 20, Servers: []record.ServerID{l.Addrs[0].ID}}, false))
		l.write(0, "one", "only")
		l.Must(l.Operator(0).Snapshot(t.Context(), "one", client.SnapshotRequest{Name: "monday"}))
		disk := l.diskOf("one")
		l.drives[disk].Fail()
		l.state(disk, disks.Failed)
		time.Sleep(time.Minute) // the copy is closed
		if list, err := l.Operator(0).Snapshots(t.Context(), "one"); err != nil || !list.Stale || list.Silent["a"] == "" {
			t.Errorf("got %+v, %v; want a stale list that names the server", list, err)
		}
		if _, _, err := l.Servers[0].Volume("one").PointInTime().FindMoment(t.Context(), "monday"); !errors.Is(err, pointintime.ErrStale) {
			t.Errorf("got %v, want that the server cannot know", err)
		}
	})
}
