package server_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Bug: a client that moved across a split brain found its last writes missing, and the operator could discard
// a side on which clients were writing.
func TestClientsStayOnTheirSideOfASplitBrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		db := c.Connect(0, "db")
		db.Write(0, make([]byte, 512))
		c.Kill(1)
		if err := c.Forget(0, "b", true); err != nil {
			t.Fatal(err)
		}
		db.Write(512, make([]byte, 512))
		c.Kill(0)
		c.Start(1)
		if _, err := c.Promote(1, replica.Promote{OldMasterDead: true}); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		c.Await(1, "name the split brain", func(s VolumeStatus) bool { return s.State == client.StateSplitBrain })
		c.Await(0, "name it, too", func(s VolumeStatus) bool { return s.State == client.StateSplitBrain })

		ctx, cancel := context.WithTimeout(context.Background(), servertest.Timeout)
		defer cancel()
		if conn, err := c.Vol(1).Connect(ctx, volume.ClientInfo{Identity: "db", Addr: "test"}); !errors.Is(err, volume.ErrAborted) || !strings.Contains(err.Error(), "side of server a") {
			t.Errorf("db is let in on the side that lacks its last write: %v, %v", conn, err)
		}
		if s := c.Status(1); !strings.Contains(s.Reason, "db must wait on this server") {
			t.Errorf("status says %q, want it to name db", s.Reason)
		}

		looks := c.ConnectAs(1, volume.ClientInfo{Identity: "looks", StaleOK: true})
		_, err := servertest.Command[client.PromoteReport](ctx, c.Vol(0), "resolve", `{"keep":"a"}`)
		if err == nil || !strings.Contains(err.Error(), "looks at b") {
			t.Errorf("resolve in favour of a, with a client at b: %v", err)
		}
		if err := looks.Close(); err != nil {
			t.Fatal(err)
		}
		c.Servers[1].Intercept(func(ctx context.Context, c relay.Call, serve func() error) error {
			if strings.HasPrefix(c.Path, "GET ") {
				<-ctx.Done()
			}
			return serve()
		})
		_, err = servertest.Command[client.PromoteReport](ctx, c.Vol(0), "resolve", `{"keep":"a"}`)
		if err == nil || !strings.Contains(err.Error(), "did not say which clients") {
			t.Errorf("resolve in favour of a, while b does not say who is attached there: %v", err)
		}
		c.Servers[1].Intercept(nil)
		if _, err = servertest.Command[client.PromoteReport](ctx, c.Vol(0), "resolve", `{"keep":"a"}`); err != nil {
			t.Errorf("resolve in favour of a without clients at b: %v", err)
		}
		c.AwaitHealthy(0, 1)
		c.Connect(1, "db").Write(512, make([]byte, 512))
	})
}

// Bug: the resolution deleted the snapshots of the other side without a word.
func TestResolveNeedsAFlagToDeleteTheSnapshotsOfTheOtherSide(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), newMemCluster(t, 2, nil)
		take := func(i int, name string) error {
			_, err := servertest.Command[client.SnapshotReport](ctx, c.Vol(i), "bookmark", `{"name":"`+name+`"}`)
			return err
		}
		refused := func(request, want string) {
			t.Helper()
			_, err := servertest.Command[client.PromoteReport](ctx, c.Vol(0), "resolve", request)
			if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "--accept-loss") {
				t.Fatalf("%s: got %v, want a refusal with %q", request, err, want)
			}
		}
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.Must(nil, take(0, "both"))
		c.Kill(1)
		c.Must(nil, c.Forget(0, "b", true))
		c.Must(nil, take(0, "ours"))
		c.Kill(0)
		c.Start(1)
		c.Must(c.Promote(1, replica.Promote{OldMasterDead: true}))
		c.Must(nil, take(1, "theirs"))
		c.Start(0)
		for i := range 2 {
			c.Await(i, "name the split brain", func(s VolumeStatus) bool { return s.State == client.StateSplitBrain })
		}
		if err := take(1, "late"); err == nil || !strings.Contains(err.Error(), "split brain") {
			t.Errorf("a snapshot during the split brain: %v", err)
		}
		refused(`{"keep":"a"}`, "(theirs)")
		refused(`{"keep":"a","dry_run":true}`, "(theirs)")
		c.Servers[1].Intercept(func(context.Context, relay.Call, func() error) error { return errors.New("withheld") })
		refused(`{"keep":"a","disconnect":true}`, "any snapshots on b")
		c.Servers[1].Intercept(nil)
		c.Must(servertest.Command[client.PromoteReport](ctx, c.Vol(0), "resolve", `{"keep":"a","accept_loss":true}`))
		c.AwaitHealthy(0, 1)
	})
}

func TestResolveBarsTheClientsThatItDisconnects(t *testing.T) {
	for _, token := range []uint64{0, 7} {
		synctest.Test(t, func(t *testing.T) {
			c := newMemCluster(t, 2, nil)
			c.Start(0, 1)
			c.AwaitHealthy(0, 1)
			c.Kill(1)
			c.Must(nil, c.Forget(0, "b", true))
			db := c.Connect(0, "db")
			db.Write(0, make([]byte, 512))
			c.Must(nil, db.Close())
			c.Await(0, "free the volume", func(s VolumeStatus) bool { return s.Holder == "" })
			c.Kill(0)
			c.Start(1)
			c.Must(c.Promote(1, replica.Promote{OldMasterDead: true}))
			vm := volume.ClientInfo{Identity: "vm", Addr: "test", Token: token}
			c.ConnectAs(1, vm).Write(0, make([]byte, 512))
			c.Start(0)
			for i := range 2 {
				c.Await(i, "name the split brain", func(s VolumeStatus) bool { return s.State == client.StateSplitBrain })
			}
			c.Must(servertest.Command[client.PromoteReport](t.Context(), c.Vol(0), "resolve", `{"keep":"a","disconnect":true}`))
			c.AwaitHealthy(0, 1)
			_, err := c.Vol(1).Connect(t.Context(), vm)
			_, barred := errors.AsType[*volume.BarredError](err)
			if _, outdated := errors.AsType[*volume.OldTokenError](err); !barred && !outdated {
				t.Errorf("token %d: got %v, want a refusal", token, err)
			}
		})
	}
}

// Bug: a VM without a connection neither held the command up nor was barred.
func TestResolveCountsQuietClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.Kill(1)
		c.Must(nil, c.Forget(0, "b", true))
		db := c.Connect(0, "db")
		db.Write(0, make([]byte, 512))
		c.Must(nil, db.Close())
		c.Await(0, "free the volume", func(s VolumeStatus) bool { return s.Holder == "" })
		c.Kill(0)
		c.Start(1)
		c.Must(c.Promote(1, replica.Promote{OldMasterDead: true}))
		vm := volume.ClientInfo{Identity: "vm", Addr: "test", Token: 7, Stays: true}
		c.ConnectAs(1, vm).Write(0, make([]byte, 512))
		c.Kill(1)
		c.Start(1)
		c.Start(0)
		for i := range 2 {
			c.Await(i, "name the split brain", func(s VolumeStatus) bool { return s.State == client.StateSplitBrain })
		}
		time.Sleep(time.Minute)
		if _, err := c.Vol(0).Resolve(t.Context(), client.ResolveRequest{AcceptLoss: true}); err == nil || !strings.Contains(err.Error(), "given up: vm;") {
			t.Fatalf("got %v, want a refusal that names the VM", err)
		}
		c.Must(c.Vol(0).Resolve(t.Context(), client.ResolveRequest{AcceptLoss: true, Disconnect: true}))
		c.AwaitHealthy(0, 1)
		_, err := c.Vol(1).Connect(t.Context(), vm)
		if _, outdated := errors.AsType[*volume.OldTokenError](err); !outdated {
			t.Errorf("got %v, want the VM's token refused", err)
		}
	})
}
