package server_test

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
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// snapshotsWait is how long a list waits for other servers.
const snapshotsWait = 1500 * time.Millisecond

// A snapshot that was just removed must not be found at a server that has yet to apply that: its name would be
// refused to the next one.
func TestSnapshotListWaitsForTheCallersPosition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		conn, v := c.Connect(0, "client"), c.Vol(1)
		for _, q := range []struct {
			ahead uint64 // of the applied records
			write time.Duration
			want  time.Duration
		}{{0, 0, 0}, {1, 100 * time.Millisecond, 100 * time.Millisecond}, {1, snapshotsWait, snapshotsWait / 2}} {
			synctest.Wait()
			query := pointintime.ListQuery{After: uint64(v.Applier.Applied()) + q.ahead}
			if q.ahead > 0 {
				time.AfterFunc(q.write, func() { conn.Begin(volume.OpWrite, 0, bytes.Repeat([]byte("1"), 512), 0) })
			}
			began := time.Now()
			_, err := pointintime.ListRoute.On(v.Name(), v.UUID()).Call(t.Context(), c.Servers[0].Relay, c.Servers[1].ID(), query)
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
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		conn := c.Connect(0, "client")
		conn.Write(0, servertest.Noise(servertest.Seeded(t), 4096))
		time.Sleep(time.Minute) // in the bubble: writes gather again
		conn.Write(0, servertest.Noise(servertest.Seeded(t), 4096))
		answered := c.Vol(0).State().Committed
		if got := c.Vol(0).Applier.Applied(); got >= answered {
			t.Fatalf("the master has applied %d already, so the test shows nothing", got)
		}
		if list := c.Vol(0).PointInTime().AllSnapshots(t.Context()); len(list.Silent) > 0 {
			t.Fatal(list.Silent)
		}
		if got := c.Vol(1).Applier.Applied(); got < answered {
			t.Errorf("b answered at %d, before write %d", got, answered)
		}
	})
}

// Every server reports the same changes, even one that must query a peer.
func TestAnyServerReportsChangesBetweenSnapshots(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		r := servertest.Seeded(t)
		c.startLinked(0, 1, 2)
		cl := c.Connect(1, "client")
		cl.Write(0, servertest.Noise(r, 64<<10))
		c.Snapshot(0, "a")
		cl.Write(8<<10, servertest.Noise(r, 4<<10))
		cl.Write(32<<10, servertest.Noise(r, 512))
		c.Snapshot(0, "b")
		cl.Write(8<<10, servertest.Noise(r, 8<<10))
		c.Vol(2).SnapshotStore.Drop("a test wants it")
		first, second := client.DifferentExtent{Offset: 8 << 10, Length: 4 << 10}, client.DifferentExtent{Offset: 32 << 10, Length: 4 << 10}
		both := client.DifferentExtent{Offset: 8 << 10, Length: 8 << 10}
		between := strconv.FormatUint(uint64(c.Vol(0).PointInTime().Snapshots()[0].Seq)+1, 10)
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
				got, err := c.Vol(i).PointInTime().Diff(t.Context(), d.from, d.to, 0)
				if err != nil || !slices.Equal(got.Extents, d.want) || got.To.Name == "" != (d.to == "") {
					t.Errorf("server %s, %q to %q: %+v, %v; want %v", c.Addrs[i].ID, d.from, d.to, got, err, d.want)
				}
			}
			if _, err := c.Vol(i).PointInTime().Diff(t.Context(), "a", "c", 0); !errors.Is(err, ErrNotFound) || !strings.Contains(err.Error(), `no snapshot "c"`) {
				t.Errorf("server %s, a snapshot that is not there: %v", c.Addrs[i].ID, err)
			}
		}
	})
}

// A door repeats a query of dirty blocks elsewhere only if the error says that the peer was lost.
func TestChangesFromALostPeerFailAsALostLink(t *testing.T) {
	inBubble(t, 2, nil, func(t *testing.T, c *cluster) {
		c.startLinked(0, 1)
		c.Connect(0, "db1").Write(0, []byte("1"))
		c.Snapshot(0, "a")
		c.Await(1, "the snapshot", func(VolumeStatus) bool { return len(c.Vol(1).PointInTime().Snapshots()) > 0 })
		c.Vol(0).SnapshotStore.Drop("a test wants it")
		changes, err := c.Vol(0).PointInTime().Changes(t.Context(), "a", "")
		if err != nil {
			t.Fatal(err)
		}
		c.Kill(1)
		_, _, err = changes.Extents(t.Context(), 0, 1)
		_, unreachable := errors.AsType[*relay.UnreachableError](err)
		if _, silent := errors.AsType[*relay.NoReplyError](err); !unreachable && !silent {
			t.Errorf("got %T: %[1]v", err)
		}
	})
}
