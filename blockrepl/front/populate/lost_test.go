package populate_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

const rottenAt = 300 * 4096

// withRottenSnapshot runs f on a volume with one copy, on a. Its snapshot m holds old, but for the block at rottenAt,
// which was damaged when now replaced it.
func withRottenSnapshot(t *testing.T, f func(t *testing.T, c *servertest.Cluster, old, now []byte)) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 2, func(o *server.Options) { o.Volumes = nil })
		c.Start(0, 1)
		c.Must(c.Operator(0).Create(t.Context(), "vol0", client.CreateRequest{SizeBytes: 2 << 20, Servers: []string{"a"}}))
		r := servertest.Seeded(t)
		old, now := servertest.Noise(r, 2<<20), servertest.Noise(r, 2<<20)
		cl := c.Connect(0, "db1")
		cl.Write(0, old)
		c.Snapshot(0, "m")
		file, err := os.OpenFile(c.Vol(0).Local().Image, os.O_WRONLY, 0)
		c.Must(nil, err)
		c.Must(file.WriteAt([]byte("rotten"), rottenAt+100))
		file.Close()
		cl.Write(0, now)
		cl.Leave()
		cl.Close()
		c.WantVolume(now, 0)
		f(t, c, old, now)
	})
}

func wantCode(t *testing.T, err error, code, text string) {
	t.Helper()
	if e, ok := errors.AsType[*client.CommandError](err); !ok || e.Code != code || !strings.Contains(e.Text, text) {
		t.Errorf("got %+v, want %s with %q", e, code, text)
	}
}

// Bug: the rollback never ended, and kept all clients out.
func TestRollbackToADamagedSnapshotIsRefused(t *testing.T) {
	withRottenSnapshot(t, func(t *testing.T, c *servertest.Cluster, _, now []byte) {
		_, err := rollback(c, 0, `{"to":"m"}`)
		wantCode(t, err, client.CodeRefused, "4 KiB of that state, the first at offset 1228800")
		c.WantVolume(now, 0)
	})
}

func TestRollbackAcceptsTheLossOfADamagedBlock(t *testing.T) {
	for _, stalled := range []bool{false, true} {
		withRottenSnapshot(t, func(t *testing.T, c *servertest.Cluster, old, now []byte) {
			to := c.Vol(0).PointInTime().Snapshots()[0].Seq
			if stalled {
				c.Must(nil, c.Vol(0).CommitChecked(t.Context(), writers.Rollback{Name: "undo", To: to}.Begin(), nil))
				advice := fmt.Sprintf("blockrepl snapshot rollback vol0@%d --accept-loss", to)
				c.Await(0, "naming the way out", func(s client.VolumeStatus) bool { return strings.Contains(s.Next, advice) })
			}
			r, err := rollback(c, 0, fmt.Sprintf(`{"to":"%d","accept_loss":true}`, to))
			if err != nil || !r.Done || r.LostBytes != 4096 || r.Lost[0].Offset != rottenAt {
				t.Fatalf("rollback: %+v, %v", r, err)
			}
			clear(old[rottenAt:][:4096])
			c.WantVolume(old, 0)
			c.Must(rollback(c, 0, `{"to":"`+r.Undo+`"}`))
			c.WantVolume(now, 0)
		})
	}
}

// The damage may strike after the check, or a master of 0.3.0 may have begun the rollback.
func TestRollbackThatStallsAtDamageNamesTheWayOut(t *testing.T) {
	withRottenSnapshot(t, func(t *testing.T, c *servertest.Cluster, _, now []byte) {
		v := c.Vol(0)
		c.Must(nil, v.CommitChecked(t.Context(), writers.Rollback{Name: "undo", To: v.PointInTime().Snapshots()[0].Seq}.Begin(), nil))
		c.Await(0, "naming the way out", func(s client.VolumeStatus) bool {
			return strings.Contains(s.Next, "blockrepl snapshot rollback vol0@undo")
		})
		if r, err := rollback(c, 0, `{"to":"m"}`); err != nil || r.Done {
			t.Errorf("the same rollback again: %+v, %v; want it to end undone", r, err)
		}
		if got, want := v.Local().RollbackStall.Lost, (record.Extent{Lo: rottenAt, Hi: rottenAt + 4096}); got != want {
			t.Errorf("lost %v, want %v", got, want)
		}
		if r, err := rollback(c, 0, `{"to":"undo"}`); err != nil || !r.Done {
			t.Fatalf("undo: %+v, %v", r, err)
		}
		c.WantVolume(now, 0)
	})
}

func TestCloneOfADamagedSnapshotSaysSo(t *testing.T) {
	withRottenSnapshot(t, func(t *testing.T, c *servertest.Cluster, _, _ []byte) {
		for i, on := range []string{"a", "b"} { // b reads from a
			_, err := c.Operator(0).Clone(t.Context(), "vol0", client.CloneRequest{At: "m", To: "on-" + on, Servers: []string{on}}, nil)
			wantCode(t, err, client.CodeDamaged, "offset 1228800")
			if c.Servers[i].Volume("on-"+on) != nil {
				t.Errorf("the clone on %s has its final name", on)
			}
		}
	})
}

func TestRollbackSurvivesRotOnEachCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 2, nil)
		c.Volume.Size = 1 << 20
		c.Start(0, 1)
		old := servertest.Noise(servertest.Seeded(t), 1<<20)
		cl := c.Connect(0, "db1")
		cl.Write(0, old)
		c.Snapshot(0, "m")
		c.EqualImages(0, 1)
		for i := range 2 {
			file, err := os.OpenFile(c.Vol(i).Local().Image, os.O_WRONLY, 0)
			c.Must(nil, err)
			c.Must(file.WriteAt([]byte("rotten"), int64(i+1)*8192))
			file.Close()
		}
		cl.Write(0, bytes.Repeat([]byte{1}, 1<<20))
		cl.Leave()
		cl.Close()
		c.EqualImages(0, 1)
		if r, err := rollback(c, 0, `{"to":"m"}`); err != nil || !r.Done {
			t.Fatalf("rollback: %+v, %v", r, err)
		}
		c.WantVolume(old, 0, 1)
	})
}
