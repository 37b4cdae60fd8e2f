package server

import (
	"bytes"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/blockrepl/volume/timeline"
)

// snapshotsWait is how long a list waits for other servers.
const snapshotsWait = 1500 * time.Millisecond

// A snapshot that was just removed must not be found at a server that has yet to apply that: its name would be
// refused to the next one.
func TestSnapshotListWaitsForTheCallersPosition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.start(0, 1)
		c.awaitHealthy(0, 1)
		conn, v := c.connect(0, "client"), c.vol(1)
		for _, q := range []struct {
			ahead uint64 // of the applied records
			write time.Duration
			want  time.Duration
		}{{0, 0, 0}, {1, 100 * time.Millisecond, 100 * time.Millisecond}, {1, snapshotsWait, snapshotsWait / 2}} {
			synctest.Wait()
			query := timeline.ListQuery{After: uint64(v.Applier.Applied()) + q.ahead}
			if q.ahead > 0 {
				time.AfterFunc(q.write, func() { conn.begin(volume.OpWrite, 0, bytes.Repeat([]byte("1"), 512), 0) })
			}
			began := time.Now()
			_, err := timeline.ListRoute.On(v.Name(), v.UUID()).Call(t.Context(), c.servers[0].Relay, c.servers[1].ID(), query)
			if took := time.Since(began); err != nil || took < q.want || took > q.want+10*time.Millisecond {
				t.Errorf("%+v: error %v after %v", q, err, took)
			}
			time.Sleep(2 * snapshotsWait) // in the bubble: the write is over
		}
	})
}

// A clone or a backup right after a write must see it on every server, although nobody has applied it yet.
func TestSnapshotListBringsPeersToTheLastAnsweredWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.start(0, 1)
		c.awaitHealthy(0, 1)
		conn := c.connect(0, "client")
		conn.write(0, noise(seeded(t), 4096))
		time.Sleep(time.Minute) // in the bubble: writes gather again
		conn.write(0, noise(seeded(t), 4096))
		answered := c.vol(0).State().Committed
		if got := c.vol(0).Applier.Applied(); got >= answered {
			t.Fatalf("the master has applied %d already, so the test shows nothing", got)
		}
		if list := c.vol(0).Timeline().AllSnapshots(t.Context()); len(list.Silent) > 0 {
			t.Fatal(list.Silent)
		}
		if got := c.vol(1).Applier.Applied(); got < answered {
			t.Errorf("b answered at %d, before write %d", got, answered)
		}
	})
}

// snapshot has the cluster take one by way of server i.
func (c *cluster) snapshot(i int, name string) {
	c.t.Helper()
	if _, err := c.vol(i).Command(c.t.Context(), func(id uint64) replica.Event {
		return replica.Snapshot{ID: id, Snapshot: writers.Snapshot{Name: name}}
	}); err != nil {
		c.t.Fatalf("snapshot %s by way of %s: %v", name, c.addrs[i].ID, err)
	}
}

// Every server reports the same changes, even one that must query a peer.
func TestAnyServerReportsChangesBetweenSnapshots(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		r := seeded(t)
		c.start(0, 1, 2)
		cl := c.connect(1, "client")
		cl.write(0, noise(r, 64<<10))
		c.snapshot(0, "a")
		cl.write(8<<10, noise(r, 4<<10))
		cl.write(32<<10, noise(r, 512))
		c.snapshot(0, "b")
		cl.write(8<<10, noise(r, 8<<10))
		c.vol(2).Past.Drop("a test wants it")
		first, second := client.DifferentExtent{Offset: 8 << 10, Length: 4 << 10}, client.DifferentExtent{Offset: 32 << 10, Length: 4 << 10}
		both := client.DifferentExtent{Offset: 8 << 10, Length: 8 << 10}
		between := strconv.FormatUint(uint64(c.vol(0).Timeline().Snapshots()[0].Seq)+1, 10)
		for i := range 3 {
			for _, d := range []struct {
				from, to string
				want     []client.DifferentExtent
			}{
				{"a", "b", []client.DifferentExtent{first, second}},
				{"b", "a", []client.DifferentExtent{first, second}},
				{"a", between, []client.DifferentExtent{first, second}}, // more rather than less
				{between, "b", []client.DifferentExtent{first, second}},
				{"a", "a", []client.DifferentExtent{}},
				{"b", "", []client.DifferentExtent{both}},
				{"a", "", []client.DifferentExtent{both, second}},
			} {
				got, err := c.vol(i).Timeline().Diff(t.Context(), d.from, d.to, 0)
				if err != nil || !slices.Equal(got.Extents, d.want) || got.To.Name == "" != (d.to == "") {
					t.Errorf("server %s, %q to %q: %+v, %v; want %v", c.addrs[i].ID, d.from, d.to, got, err, d.want)
				}
			}
			if _, err := c.vol(i).Timeline().Diff(t.Context(), "a", "c", 0); !errors.Is(err, ErrNotFound) || !strings.Contains(err.Error(), `no snapshot "c"`) {
				t.Errorf("server %s, a snapshot that is not there: %v", c.addrs[i].ID, err)
			}
		}
	})
}

// A door repeats a query of dirty blocks elsewhere only if the error says that the peer was lost.
func TestChangesFromALostPeerFailAsALostLink(t *testing.T) {
	inBubble(t, 2, nil, func(t *testing.T, c *cluster) {
		c.start(0, 1)
		c.connect(0, "db1").write(0, []byte("1"))
		c.snapshot(0, "a")
		c.await(1, "the snapshot", func(VolumeStatus) bool { return len(c.vol(1).Timeline().Snapshots()) > 0 })
		c.vol(0).Past.Drop("a test wants it")
		changes, err := c.vol(0).Timeline().Changes(t.Context(), "a", "")
		if err != nil {
			t.Fatal(err)
		}
		c.kill(1)
		_, _, err = changes.Extents(t.Context(), 0, 1)
		_, unreachable := errors.AsType[*relay.UnreachableError](err)
		if _, silent := errors.AsType[*relay.NoReplyError](err); !unreachable && !silent {
			t.Errorf("got %T: %[1]v", err)
		}
	})
}
