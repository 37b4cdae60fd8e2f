package volume

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A read that found readsMax others waiting for a master had no io timeout: its client
// did not look for another server.
func TestReadWaitingForASlotTimesOutAndDisconnects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := Config{IOTimeout: time.Minute, Clock: clock.New().Now}
		v := &Volume{host: &Host{Config: o, Pacer: new(pacer.Server)}, in: newInbox(nil)}
		v.clients.init(v)
		v.published.size.Store(512)
		if !v.clients.gate.TryAcquire(readsMax) {
			t.Fatal("the gate is not free")
		}
		var why error
		c := &Conn{v: v, gone: make(chan struct{}), info: ClientInfo{Abort: func(err error) { why = err }}}
		v.clients.add(c)
		ctx, cancel := context.WithTimeout(t.Context(), 10*o.IOTimeout)
		defer cancel()
		began := time.Now()
		err := c.ReadAt(ctx, make([]byte, 512), 0)
		if took := time.Since(began); !errors.Is(err, ErrAborted) || why == nil || took != o.IOTimeout {
			t.Errorf("after %v: %v; the connection was closed for: %v", took, err, why)
		}
	})
}

// A read that an image's disk had not answered had no io timeout, either: its client waited
// for ever, beside other servers that could have answered.
func TestReadOfAHungImageDisconnectsTheClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, master := range []bool{true, false} {
			o := Config{IOTimeout: time.Minute, Clock: clock.New().Now}
			v := &Volume{host: &Host{Config: o, Pacer: new(pacer.Server)}, in: newInbox(nil)}
			v.clients.init(v)
			v.Applier, _ = apply.New(nil, apply.Options{})
			if master {
				v.published.lease.Store(int64(o.Clock().Add(time.Hour)))
			}
			began := time.Now()
			var took time.Duration
			c := &Conn{v: v, gone: make(chan struct{}), info: ClientInfo{Abort: func(error) { took = time.Since(began) }}}
			v.clients.add(c)
			hang, ended := make(chan struct{}), make(chan error)
			go func() { ended <- c.whenCurrent(t.Context(), func() error { <-hang; return nil }) }()
			if !master { // its turn comes at once
				synctest.Wait()
				v.in.take().reads[0].granted <- 0
			}
			synctest.Sleep(2 * o.IOTimeout)
			if took != o.IOTimeout {
				t.Errorf("master %v: the connection was closed after %v, want %v", master, took, o.IOTimeout)
			}
			close(hang)
			<-ended
		}
	})
}

// A connection that was let go of in the very moment it was made ended before it began:
// its attachment held the volume until the server was restarted.
func TestConnectionOpenAlwaysPrecedesClose(t *testing.T) {
	v := &Volume{in: newInbox(nil)}
	v.clients.init(v)
	for n := range 100_000 {
		c := &Conn{v: v, gone: make(chan struct{})}
		var ended sync.WaitGroup
		ended.Go(func() { // as the loop does when it has slept
			for {
				if all := v.clients.list(); len(all) > 0 {
					all[0].abandon(ErrAborted)
					return
				}
			}
		})
		v.clients.add(c)
		ended.Wait()
		events := v.in.take().events
		if len(events) != 2 {
			t.Fatalf("%d events of connection %d", len(events), n)
		}
		if _, ok := events[0].(replica.Open); !ok {
			t.Fatalf("connection %d begins with %T", n, events[0])
		}
	}
}

func TestTrailDecidesWhetherAClientContinues(t *testing.T) {
	a, b := record.MustServerID("a"), record.MustServerID("b")
	first := record.Epoch{Counter: 1, Server: a}
	j := epochs.Journal{Last: 30, Epochs: []wire.EpochStart{{Epoch: first, First: record.Pos{Seq: 1}}, {Epoch: record.Epoch{Counter: 2, Server: b}, First: record.Pos{Seq: 20}}}}
	for name, tt := range map[string]struct {
		seen, gen, rolledBack record.Seq
		rival                 writers.Entry
		want                  error
	}{
		"nothing happened":            {19, 5, 3, writers.Entry{Identity: "vm", Gen: 5, Server: a}, nil},
		"its own lost attach request": {19, 5, 0, writers.Entry{Identity: "vm", Gen: 25, Server: b}, nil},
		"it has never written":        {19, 0, 0, writers.Entry{Identity: "vm", Gen: 25, Server: a}, nil},
		"it went elsewhere":           {19, 5, 0, writers.Entry{Identity: "vm", Gen: 25, Server: a}, ErrSuperseded},
		"another came and went":       {19, 5, 0, writers.Entry{Identity: "db", Gen: 25, Server: b}, ErrSuperseded},
		"rolled back":                 {19, 0, 25, writers.Entry{}, ErrSuperseded},
		"the other side":              {20, 5, 0, writers.Entry{Identity: "db", Gen: 25, Server: b}, ErrDiverged},
	} {
		trail := Trail{Seen: epochs.Point{Epoch: first, Seq: tt.seen}, Gen: tt.gen, Unsure: []record.ServerID{b}}
		if got := trail.check("vm", j, tt.rival, tt.rolledBack); !errors.Is(got, tt.want) {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}

func TestUsersIncludeLiveAndPossiblyLiveClients(t *testing.T) {
	up := func(seconds float64) map[string]float64 { return map[string]float64{"a": 900, "b": seconds} }
	wrote := []writers.Entry{{Identity: "db1", Server: record.MustServerID("b"), Attached: true}}
	for name, c := range map[string]struct {
		list     client.VolumeSnapshots
		attached []writers.Entry
		ended    bool
		goesBack bool
		want     string // "" where nobody is in the way
		awaited  bool
	}{
		"nobody":                       {list: client.VolumeSnapshots{UpSeconds: up(900)}},
		"reads":                        {list: client.VolumeSnapshots{UpSeconds: up(900), Clients: map[string][]string{"a": {"backup"}}}, want: "backup"},
		"its server has started again": {list: client.VolumeSnapshots{UpSeconds: up(3)}, attached: wrote, want: "db1", awaited: true},
		"it has not come back":         {list: client.VolumeSnapshots{UpSeconds: up(16)}, attached: wrote},
		"it came back elsewhere":       {list: client.VolumeSnapshots{UpSeconds: up(16), Clients: map[string][]string{"a": {"db1"}}}, attached: wrote, want: "db1"},
		"its connection broke":         {list: client.VolumeSnapshots{UpSeconds: up(900), Left: map[string][]string{"b": {"db1"}}}, want: "db1", awaited: true},
		"its server may live":          {list: client.VolumeSnapshots{Silent: map[string]string{"b": "no link"}}, attached: wrote, want: "start that server"},
		"its server has ended":         {list: client.VolumeSnapshots{Silent: map[string]string{"b": "no link"}}, attached: wrote, ended: true, want: "db1", awaited: true},
		"this server's own work":       {list: client.VolumeSnapshots{UpSeconds: up(1)}, attached: []writers.Entry{{Identity: RollbackIdentity, Server: record.MustServerID("b")}}, goesBack: true},
		"a client called rollback":     {list: client.VolumeSnapshots{UpSeconds: up(1)}, attached: []writers.Entry{{Identity: RollbackIdentity, Server: record.MustServerID("b")}}, want: "rollback", awaited: true},
	} {
		u := usersOf(&c.list, c.attached, c.goesBack, func(record.ServerID) bool { return c.ended })
		if why := u.Refusal(); !strings.Contains(why, c.want) || (why == "") != (c.want == "") || (len(u.awaited) > 0) != c.awaited {
			t.Errorf("%s: %q, awaited %v, want %q, %v", name, why, u.awaited, c.want, c.awaited)
		}
	}
}

// The entry has no standing, because release 0.5.0 has stored it.
func TestWriterAtASilentServerIsBarred(t *testing.T) {
	list := client.VolumeSnapshots{Silent: map[string]string{"b": "no link"}}
	attached := []writers.Entry{{Identity: "vm", Server: record.MustServerID("b"), Attached: true}}
	u := usersOf(&list, attached, false, func(record.ServerID) bool { return false })
	if bars := u.Bars(); bars == nil || bars.Add[0].Identity != "vm" {
		t.Errorf("got %+v, want a bar for vm", bars)
	}
}
