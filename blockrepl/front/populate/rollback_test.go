package populate_test

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
)

// spoilVolume writes and trims at random, and returns the volume's new content.
func spoilVolume(c *servertest.Cluster, r *rand.Rand, held []byte) []byte {
	now := bytes.Clone(held)
	cl := c.Connect(1, "db1")
	for range 40 {
		p := servertest.Noise(r, 512*(1+r.IntN(100)))
		off := 512 * r.IntN((len(now)-len(p))/512)
		cl.Write(int64(off), p)
		copy(now[off:], p)
	}
	if err := cl.Change(volume.OpTrim, 1<<20, nil, 2<<20); err != nil {
		c.T.Fatal(err)
	}
	clear(now[1<<20 : 3<<20])
	cl.Close()
	c.Await(0, "without clients", func(s client.VolumeStatus) bool { return s.Holder == "" })
	c.AwaitHealthy(0, 1, 2)
	c.EqualImages(0, 1, 2)
	return now
}

func TestRollbackRestoresASnapshotAndCanBeUndone(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Size = 8 << 20
		r := servertest.Seeded(t)
		c.Start(0, 1, 2)
		cl := c.Connect(0, "db1")
		old := make([]byte, 8<<20)
		copy(old, servertest.Noise(r, 5<<20))
		for off := 0; off < 5<<20; off += 1 << 20 {
			cl.Write(int64(off), old[off:off+1<<20])
		}
		cl.Close()
		c.Snapshot(0, "old")
		now := spoilVolume(c, r, old)

		for _, who := range []volume.ClientInfo{{Identity: "backup", ReadOnly: true}, {Identity: "idle"}} { // they have written nothing
			open := c.ConnectAs(2, who)
			var refusal *client.CommandError
			if _, err := servertest.Command[client.RollbackReport](t.Context(), c.Vol(0), "rollback", `{"to":"old"}`); !errors.As(err, &refusal) || !strings.Contains(refusal.Text, who.Identity) {
				t.Fatalf("a rollback below client %s: %v", who.Identity, err)
			}
			open.Close()
		}
		for to, why := range map[string]string{"9999-01-31": "in the future", "999999": "has no record number 999999"} {
			if _, err := servertest.Command[client.RollbackReport](t.Context(), c.Vol(0), "rollback", `{"to":"`+to+`"}`); err == nil || !strings.Contains(err.Error(), why) {
				t.Errorf("a rollback to %s: %v, want %q", to, err, why)
			}
		}
		held := c.Connect(2, "db2")
		held.Write(7<<20, now[7<<20:7<<20+512])
		var refusal *client.CommandError
		if _, err := servertest.Command[client.RollbackReport](t.Context(), c.Vol(0), "rollback", `{"to":"old"}`); !errors.As(err, &refusal) || !strings.Contains(refusal.Text, "db2") {
			t.Fatalf("a rollback below a client: %v", err)
		}
		held.Close()
		c.Await(0, "without clients", func(s client.VolumeStatus) bool { return s.Holder == "" })
		if r, err := servertest.Command[client.RollbackReport](t.Context(), c.Vol(0), "rollback", `{"to":"old","dry_run":true}`); err != nil || r.Done || r.Bytes < 2<<20 || r.Extents == 0 || r.Undo != "" {
			t.Fatalf("a dry run: %+v, %v", r, err)
		}
		c.WantVolume(now, 0, 1, 2)
		done, err := servertest.Command[client.RollbackReport](t.Context(), c.Vol(0), "rollback", `{"to":"old"}`)
		if err != nil || !done.Done {
			t.Fatalf("rollback: %+v, %v", done, err)
		}
		c.WantVolume(old, 0, 1, 2)
		if again, err := servertest.Command[client.RollbackReport](t.Context(), c.Vol(0), "rollback", `{"to":"`+done.Undo+`"}`); err != nil || !again.Done {
			t.Fatalf("undo it: %+v, %v", again, err)
		}
		c.WantVolume(now, 0, 1, 2)
	})
}

func TestRollbackEmptiesWhatTheVolumeHasGrownBy(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Size = 4 << 20
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		c.Snapshot(0, "small")
		if _, err := resize(c, 0, 8<<20, false); err != nil {
			t.Fatal(err)
		}
		now := make([]byte, 8<<20)
		copy(now[6<<20:], servertest.Noise(servertest.Seeded(t), 1<<20))
		cl := c.Connect(0, "db1")
		cl.Write(6<<20, now[6<<20:7<<20])
		cl.Leave()
		cl.Close()

		r, err := rollback(c, 0, `{"to":"small"}`)
		if err != nil || !r.Done || r.Bytes != 4<<20 {
			t.Fatalf("got %+v, %v; want a finished rollback of 4 MiB", r, err)
		}
		c.WantVolume(make([]byte, 8<<20), 0, 1, 2)
		if r, err = rollback(c, 0, `{"to":"`+r.Undo+`"}`); err != nil || !r.Done {
			t.Fatalf("undo: %+v, %v", r, err)
		}
		c.WantVolume(now, 0, 1, 2)
	})
}

// The master dies in the middle. Nobody is let in to a mixture, and the next master continues.
func TestRollbackOutlivesTheMaster(t *testing.T) {
	for range 4 {
		servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
			c.Volume.Size = 8 << 20
			r := servertest.Seeded(t)
			c.Start(0, 1, 2)
			old := make([]byte, 8<<20)
			copy(old, servertest.Noise(r, 1<<20))
			cl := c.Connect(0, "db1")
			cl.Write(0, old[:1<<20])
			cl.Close()
			c.Snapshot(0, "old")
			spoilVolume(c, r, old)
			ctx, cancel := context.WithCancel(t.Context())
			master, answered := c.Vol(0), make(chan struct{})
			go func() {
				defer close(answered)
				_, _ = populate.New(servertest.ServerOf(master)).RollBack(ctx, master, client.RollbackRequest{To: "old"}) // the master dies
			}()
			c.Await(1, "going back", func(client.VolumeStatus) bool { return goesBack(c.Vol(1)) })
			time.Sleep(time.Duration(r.Int64N(int64(1100 * time.Millisecond))))
			if goesBack(c.Vol(1)) {
				if _, err := c.Vol(1).Connect(t.Context(), volume.ClientInfo{Identity: "db1"}); !errors.Is(err, volume.ErrAborted) {
					t.Errorf("a client is let in to a mixture: %v", err)
				}
			}
			cancel()
			<-answered
			c.Kill(0)
			if p, err := c.Promote(1, replica.Promote{OldMasterDead: true}); err != nil || !p.Allowed {
				t.Fatalf("promote: %+v, %v", p, err)
			}
			for _, i := range []int{1, 2} {
				c.Await(i, "back", func(client.VolumeStatus) bool { return !goesBack(c.Vol(i)) })
			}
			c.WantVolume(old, 1, 2)
		})
	}
}

// Bug: a rollback began on a disk without free space for its undo data, and no client was admitted until space was freed.
func TestRollbackIsRefusedIfAServerLacksSpace(t *testing.T) {
	servertest.InBubble(t, 2, nil, func(t *testing.T, c *servertest.Cluster) {
		var free atomic.Int64 // on b's disk
		free.Store(1 << 40)
		c.Volume.Size = 8 << 20
		c.Change = func(o *server.Options) {
			open := o.OpenJournal
			o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
				if o.ID == c.Addrs[1].ID {
					j.FreeBytes = func() (int64, error) { return free.Load(), nil }
				}
				return open(j)
			}
		}
		c.Start(0, 1)
		cl := c.Connect(0, "db1")
		r := servertest.Seeded(t)
		cl.Write(0, servertest.Noise(r, 3<<20))
		c.Snapshot(0, "old")
		cl.Write(0, servertest.Noise(r, 3<<20))
		cl.Close()
		c.Await(0, "without clients", func(s client.VolumeStatus) bool { return s.Holder == "" })
		c.AwaitHealthy(0, 1)
		free.Store(reclaim.Disk{Need: replica.SpaceReserve}.Scarce() + 1<<20)
		time.Sleep(time.Minute) // virtual: the journal looks at its disk again
		back := func(body string) (client.RollbackReport, error) {
			return servertest.Command[client.RollbackReport](t.Context(), c.Vol(0), "rollback", body)
		}
		if r, err := back(`{"to":"old","dry_run":true,"ignore_space":true}`); err != nil || len(r.Short) != 1 || r.Short["b"] != 1<<20 {
			t.Errorf("a dry run: %+v, %v, want b to have 1 MiB", r, err)
		}
		var refusal *client.CommandError
		for _, body := range []string{`{"to":"old","dry_run":true}`, `{"to":"old"}`} {
			if _, err := back(body); !errors.As(err, &refusal) || !strings.Contains(refusal.Text, "server b has space for 1 MiB") {
				t.Errorf("the rollback %s without space: %v", body, err)
			}
		}
		free.Store(1 << 40)
		time.Sleep(time.Minute)
		if r, err := back(`{"to":"old"}`); err != nil || !r.Done {
			t.Errorf("a rollback with space: %+v, %v", r, err)
		}
	})
}

// Bug: the slaves learned late that the rollback had ended, and refused the client that attached next.
func TestEveryServerAdmitsClientsRightAfterARollback(t *testing.T) {
	withTwoDays(t, false, nil, func(t *testing.T, c *servertest.Cluster) {
		for _, day := range []string{"monday", "friday", "monday"} {
			if r, err := rollback(c, 0, `{"to":"`+day+`","ignore_space":true,"disconnect":true}`); err != nil || !r.Done {
				t.Fatalf("%+v, %v", r, err)
			}
			c.WantDay(1, "vol0", day)
			c.WantDay(2, "vol0", day)
		}
	})
}

// goesBack reports whether a local snapshot records an unfinished rollback.
func goesBack(v *volume.Volume) bool {
	return slices.ContainsFunc(v.PointInTime().Snapshots(), func(b snapshot.Snapshot) bool { return b.Back != 0 })
}
