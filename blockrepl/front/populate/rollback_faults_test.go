package populate_test

import (
	"bytes"
	"context"
	"os"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// renew puts an empty machine in the place of server i, and has it resynced.
func renew(c *servertest.Cluster, i, master int) {
	c.T.Helper()
	c.Kill(i)
	if err := c.Forget(master, c.Addrs[i].ID.String(), true); err != nil {
		c.T.Fatal(err)
	}
	if err := os.RemoveAll(c.Options(i).DataDir); err != nil {
		c.T.Fatal(err)
	}
	c.Start(i)
	id := c.Addrs[i].ID.String()
	c.Await(master, "with server "+id, func(s client.VolumeStatus) bool {
		for _, in := range s.InSync {
			if in == id {
				return true
			}
		}
		return false
	})
}

// lead makes server i the master, in the place of one that was killed.
func lead(c *servertest.Cluster, i int) {
	c.T.Helper()
	if p, err := c.Promote(i, replica.Promote{OldMasterDead: true}); err != nil || !p.Allowed {
		c.T.Fatalf("promote: %+v, %v", p, err)
	}
}

func rollback(c *servertest.Cluster, i int, body string) (client.RollbackReport, error) {
	return servertest.Command[client.RollbackReport](c.T.Context(), c.Vol(i), "rollback", body)
}

// beginRollback has the master begin to go back, and returns a function that ends the command.
func beginRollback(c *servertest.Cluster, master int, to string, seenBy ...int) (end func()) {
	ctx, cancel := context.WithCancel(c.T.Context())
	v, answered := c.Vol(master), make(chan struct{})
	go func() {
		defer close(answered)
		_, _ = populate.New(servertest.ServerOf(v)).RollBack(ctx, v, client.RollbackRequest{To: to}) // the master dies
	}()
	for _, i := range seenBy {
		c.Await(i, "going back", func(client.VolumeStatus) bool { return c.Vol(i).PendingRollback() != nil })
	}
	return func() { cancel(); <-answered }
}

func awaitBack(c *servertest.Cluster, which ...int) {
	c.T.Helper()
	for _, i := range which {
		c.Await(i, "back", func(client.VolumeStatus) bool { return c.Vol(i).PendingRollback() == nil })
	}
}

// gone is a cluster of which a alone has the content of snapshot "old": b and c were replaced since, and have
// not fetched it yet. a died on the way back there, and b leads. It returns the content at the snapshot, and that
// before the rollback.
func gone(c *servertest.Cluster) (old, now []byte) {
	c.T.Helper()
	r := servertest.Seeded(c.T)
	c.Start(0, 1, 2)
	old = make([]byte, c.Volume.Size)
	copy(old, servertest.Noise(r, 2<<20))
	cl := c.Connect(0, "db1")
	cl.Write(0, old[:2<<20])
	cl.Leave()
	cl.Close()
	c.Snapshot(0, "old")
	now = spoilVolume(c, r, old)
	c.Hide(0, transfer.PageRoute.Path)
	c.Hide(2, transfer.PageRoute.Path)
	renew(c, 1, 0)
	renew(c, 2, 0)
	end := beginRollback(c, 0, "old", 1, 2)
	time.Sleep(time.Duration(r.Int64N(int64(1100 * time.Millisecond))))
	c.Kill(0)
	end()
	lead(c, 1)
	return old, now
}

// Bug: the next master had been resynced since the snapshot, and no client got in any more.
func TestRollbackReadsOldContentFromAnyServer(t *testing.T) {
	for range 3 {
		synctest.Test(t, func(t *testing.T) {
			c := servertest.NewDiskCluster(t, 3, nil)
			c.Volume.Size = 8 << 20
			old, _ := gone(c)
			if c.Vol(1).PendingRollback() == nil {
				return // a was faster
			}
			c.Await(1, "reporting a stalled rollback", func(client.VolumeStatus) bool { return c.Vol(1).Local().RollbackStall != nil })
			if lost := c.Vol(1).Local().RollbackStall; len(lost.Silent) != 1 || lost.Silent[0] != "a" || lost.Undo == "" {
				t.Errorf("nobody can show the old content: %+v", lost)
			}
			c.WantNobodyLetIn(1)
			c.Start(0)
			awaitBack(c, 0, 1, 2)
			c.AwaitHealthy(0, 1, 2)
			c.WantVolume(old, 0, 1, 2)
			if c.Vol(1).Local().RollbackStall != nil {
				t.Error("status still says that the rollback gets no further")
			}
		})
	}
}

// Bug: a server whose image was copied while the volume went back did not know that, and let clients in to a mixture.
func TestServerResyncedDuringARollbackLearnsOfIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 3, nil)
		c.Volume.Size = 8 << 20
		_, now := gone(c)
		if c.Vol(1).PendingRollback() == nil {
			return
		}
		undo := c.Vol(1).PendingRollback().Name
		renew(c, 2, 1)
		c.WantNobodyLetIn(2)
		c.Kill(1)
		lead(c, 2)
		c.WantNobodyLetIn(2)
		c.Kill(2) // it is stored, too
		c.Start(2)
		c.Await(2, "master", func(s client.VolumeStatus) bool { return s.Master == "c" })
		c.WantNobodyLetIn(2)
		c.Start(1)
		c.Await(2, "with b", func(s client.VolumeStatus) bool { return len(s.InSync) > 1 })
		if r, err := rollback(c, 2, `{"to":"`+undo+`"}`); err != nil || !r.Done {
			t.Fatalf("undo it by what b has: %+v, %v", r, err)
		}
		c.WantVolume(now, 1, 2)
	})
}

// The server with the old content is gone for good. The snapshot from before the rollback is the way out.
func TestRollbackThatCannotFinishIsUndone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 3, nil)
		c.Volume.Size = 8 << 20
		_, now := gone(c)
		if c.Vol(1).PendingRollback() == nil {
			return
		}
		c.Await(1, "reporting a stalled rollback", func(client.VolumeStatus) bool { return c.Vol(1).Local().RollbackStall != nil })
		undo := c.Vol(1).PendingRollback().Name
		if r, err := rollback(c, 1, `{"to":"`+undo+`"}`); err != nil || !r.Done || r.Undo != "" {
			t.Fatalf("undo a rollback that is under way: %+v, %v", r, err)
		}
		awaitBack(c, 1, 2)
		c.WantVolume(now, 1, 2)
		if list := c.Vol(1).PointInTime().Snapshots(); len(list) != 1 || list[0].Name != undo || list[0].Back != 0 {
			t.Errorf("snapshots after that: %+v, want %s", list, undo)
		}
		c.Start(0)
		c.AwaitHealthy(0, 1, 2)
		c.WantVolume(now, 0, 1, 2)
	})
}

// Bug: a moment was refused since one server lacked its records, though others had them.
func TestRollbackToAMomentThatTheMasterCannotShow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 3, nil)
		c.Volume.Size = 8 << 20
		r := servertest.Seeded(t)
		c.Start(0, 1, 2)
		cl := c.Connect(0, "db1")
		cl.Write(0, servertest.Noise(r, 1<<20))
		if err := c.Vol(0).PointInTime().SetHistory(t.Context(), time.Hour); err != nil {
			t.Fatal(err)
		}
		p := servertest.Noise(r, 1<<20)
		cl.Write(1<<19, p)
		old, seq := cl.Read(0, 8<<20), uint64(c.Vol(0).State().Committed)
		cl.Leave()
		cl.Close()
		now := spoilVolume(c, r, old)
		renew(c, 1, 0)
		c.Stop(0, true)
		c.Await(1, "master", func(s client.VolumeStatus) bool { return s.Master == "b" })
		c.Start(0)
		c.AwaitHealthy(0, 1, 2)
		if r, err := rollback(c, 1, `{"to":"`+strconv.FormatUint(seq, 10)+`"}`); err != nil || !r.Done || r.To.Seq != seq {
			t.Fatalf("rollback: %+v, %v", r, err)
		}
		c.WantVolume(old, 0, 1, 2)
		if bytes.Equal(old, now) {
			t.Error("nothing had changed")
		}
	})
}

// Servers die and are replaced in the middle of a rollback, in any order. It ends by itself when they are back, and
// nobody is let in to a mixture.
func TestRollbackSurvivesAnyServerFailure(t *testing.T) {
	for range 2 {
		synctest.Test(t, func(t *testing.T) {
			c := servertest.NewDiskCluster(t, 3, nil)
			c.Volume.Size, c.Volume.OnDegraded = 8<<20, roster.Majority
			r := servertest.Seeded(t)
			pause := func() { time.Sleep(time.Duration(r.Int64N(int64(2 * time.Second)))) }
			c.Start(0, 1, 2)
			old := make([]byte, c.Volume.Size)
			copy(old, servertest.Noise(r, 2<<20))
			cl := c.Connect(0, "db1")
			cl.Write(0, old[:2<<20])
			cl.Leave()
			cl.Close()
			c.Snapshot(0, "old")
			now := spoilVolume(c, r, old)
			if r.IntN(2) == 0 {
				renew(c, 1+r.IntN(2), 0) // a keeps the old content
			}
			end := beginRollback(c, 0, "old", 0, 1, 2)
			for range 1 + r.IntN(5) {
				pause()
				switch which := r.IntN(4); {
				case which == 3:
					t.Log("all are killed")
					for i := range 3 {
						c.Kill(i)
					}
					c.Start(0, 1, 2)
				case c.Servers[which] != nil:
					t.Log("killed:", c.Addrs[which].ID)
					c.Kill(which)
				default:
					c.Start(which)
				}
				for i := range 3 {
					if c.Servers[i] == nil || c.Vol(i).PendingRollback() == nil {
						continue
					}
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // a server that has started alone admits nobody
					defer cancel()
					if conn, err := c.Vol(i).Connect(ctx, volume.ClientInfo{Identity: "db1", ReadOnly: true}); err == nil {
						p := make([]byte, len(old)) // it ended just now
						if err := conn.ReadAt(t.Context(), p, 0); err == nil && !bytes.Equal(p, old) {
							t.Errorf("server %s shows a mixture", c.Addrs[i].ID)
						}
						conn.Close()
					}
				}
			}
			end()
			for i := range 3 {
				if c.Servers[i] == nil {
					c.Start(i)
				}
			}
			awaitBack(c, 0, 1, 2)
			c.AwaitHealthy(0, 1, 2)
			c.WantVolume(old, 0, 1, 2)
			for i := range 3 {
				if c.Status(i).Master != c.Addrs[i].ID.String() {
					continue
				}
				for _, b := range c.Vol(i).PointInTime().Snapshots() {
					if b.Name == "old" {
						continue
					}
					if r, err := rollback(c, i, `{"to":"`+b.Name+`"}`); err != nil || !r.Done {
						t.Errorf("undo it: %+v, %v", r, err)
					}
					c.WantVolume(now, 0, 1, 2)
					break
				}
			}
		})
	}
}
