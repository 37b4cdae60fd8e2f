package daemon

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// staying is a client that never leaves.
type staying struct{}

func (staying) Gone() bool  { return false }
func (staying) Abort(error) {}

// leaving is a client whose context ends when the server sends it away.
type leaving struct {
	staying
	cancel context.CancelCauseFunc
}

func (l leaving) Abort(err error) { l.cancel(err) }

func backendOf(c *servertest.Cluster, i int) *backend {
	cfg := config.Default()
	return &backend{server: c.Servers[i], admission: newAdmission(nil), config: func() *config.Config { return cfg }}
}

func openAt(ctx context.Context, c *servertest.Cluster, i int, name client.ExportName) door.Upstream {
	c.T.Helper()
	name.Volume = "vol0"
	u, _, err := backendOf(c, i).Connect(ctx, &door.Request{Export: name, Identity: "test", Route: 7}, staying{})
	if err != nil {
		c.T.Fatal(err)
	}
	context.AfterFunc(ctx, func() { u.Close() })
	return u
}

func changeOn(ctx context.Context, u door.Upstream, op nbd.Op, n int) error {
	done := make(chan error, 1)
	w := &nbd.Write{Op: op, Len: int64(n), Done: func(err error) { done <- err }}
	if op == nbd.OpWrite {
		w.Data = record.Alloc(n)
	}
	u.Submit(ctx, w)
	return <-done
}

// readOn reads as package nbd does.
func readOn(ctx context.Context, u door.Upstream) error {
	p := make([]byte, 4096)
	if now, ok := u.(nbd.NowReader); ok {
		if done, err := now.ReadNow(p, 0); done || err != nil {
			return err
		}
	}
	return u.ReadAt(ctx, p, 0)
}

func setLimits(c *servertest.Cluster, body string) {
	c.T.Helper()
	c.Must(servertest.Command[client.SetReport](c.T.Context(), c.Vol(0), "set", body))
	for i := range c.Servers {
		c.Await(i, "know the limits", func(s client.VolumeStatus) bool { return s.Limits != nil })
	}
}

func TestAllExportsOnAllServersShareTheLimit(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		c.Snapshot(0, "monday")
		setLimits(c, `{"iops":100}`)
		ctx, cancel := context.WithCancel(t.Context())
		var clients sync.WaitGroup
		defer clients.Wait()
		defer cancel()
		var done [5]atomic.Int64
		for i, load := range []struct {
			server int
			name   client.ExportName
		}{{1, client.ExportName{}}, {0, client.ExportName{ReadOnly: true}}, {1, client.ExportName{ReadOnly: true}}, {2, client.ExportName{Stale: true}}, {0, client.ExportName{At: "monday"}}} {
			u := openAt(ctx, c, load.server, load.name)
			request := func() error { return readOn(ctx, u) }
			if i == 0 {
				request = func() error { return changeOn(ctx, u, nbd.OpWrite, 4096) }
			}
			clients.Go(func() {
				err := request()
				for ; err == nil; err = request() {
					done[i].Add(1)
					time.Sleep(time.Millisecond)
				}
				if ctx.Err() == nil {
					t.Errorf("client %d: %v", i, err)
				}
			})
		}
		wantShares := func(master int) {
			t.Helper()
			time.Sleep(time.Second)
			for i := range done {
				done[i].Store(0)
			}
			time.Sleep(3 * time.Second)
			for i := range done {
				if got := done[i].Load(); got < 54 || got > 66 {
					t.Errorf("client %d made %d requests in 3s, want 60", i, got)
				}
			}
			if st := c.Status(master); st.State != client.StateHealthy || st.Reason != "" || !st.Limits.Limited || !st.Limits.AtIOPS {
				t.Errorf("the volume is %s (%s), with limits %+v", st.State, st.Reason, st.Limits)
			}
		}
		wantShares(0)
		c.Must(c.Promote(2, replica.Promote{}))
		c.AwaitHealthy(0, 1, 2)
		wantShares(2)

		metrics := c.Page(2, "/metrics")
		for _, want := range []string{`blockrepl_volume_limited{cluster="lab",volume="vol0"} 1`, `blockrepl_volume_limit_iops{cluster="lab",volume="vol0"} 100`} {
			if !strings.Contains(metrics, want) {
				t.Errorf("the metrics lack %s", want)
			}
		}
	})
}

func TestOnlyPayloadsOfClientsCountAsBandwidth(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		const size = 1 << 20
		c.Start(0)
		c.AwaitHealthy(0)
		if _, err := servertest.Command[client.SetReport](t.Context(), c.Vol(0), "set", `{"bandwidth_bytes":4096}`); err == nil {
			t.Error("a limit below the minimum was accepted")
		}
		setLimits(c, `{"bandwidth_bytes":1048576}`)
		c.Kill(0)
		c.Start(0)
		c.AwaitHealthy(0)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		u := openAt(ctx, c, 0, client.ExportName{})
		waits := func(op nbd.Op) bool {
			began := time.Now()
			if err := changeOn(ctx, u, op, size); err != nil {
				t.Error(err)
			}
			return time.Since(began) > time.Second/2
		}
		if trim, zero, write := waits(nbd.OpTrim), waits(nbd.OpZero), waits(nbd.OpWrite); trim || zero || !write {
			t.Errorf("after a restart a trim waits: %v, zeroes: %v, a write: %v", trim, zero, write)
		}
		c.Must(backendOf(c, 0).Query(ctx, &door.Request{Export: client.ExportName{Volume: "vol0"}, Route: 7}, door.AskHurry))
		if waits(nbd.OpWrite) {
			t.Error("a write waits although its door restarts")
		}
	})
}

func TestWriteThatWaitsForALimitDelaysNeitherATakeoverNorAStop(t *testing.T) {
	for name, act := range map[string]func(context.Context, *servertest.Cluster){
		"takeover": func(ctx context.Context, c *servertest.Cluster) {
			c.Must(nil, changeOn(ctx, openAt(ctx, c, 1, client.ExportName{Takeover: true}), nbd.OpTrim, 4096))
		},
		"stop": func(_ context.Context, c *servertest.Cluster) { c.Stop(0, true) },
	} {
		t.Run(name, func(t *testing.T) {
			servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
				const size = 1 << 20
				c.Start(0, 1, 2)
				c.AwaitHealthy(0, 1, 2)
				setLimits(c, `{"bandwidth_bytes":1048576}`)
				all, end := context.WithCancel(t.Context())
				defer end()
				ctx, cancel := context.WithCancelCause(all)
				u, _, err := backendOf(c, 0).Connect(ctx, &door.Request{Export: client.ExportName{Volume: "vol0"}, Identity: "old"}, leaving{cancel: cancel})
				if err != nil {
					t.Fatal(err)
				}
				defer u.Close()
				c.Must(nil, changeOn(ctx, u, nbd.OpTrim, 4096))
				results := make(chan error, 30) // half a minute's worth
				for range cap(results) {
					go func() { results <- changeOn(ctx, u, nbd.OpWrite, size) }()
				}
				synctest.Wait()
				began, done := time.Now(), 0
				act(all, c)
				for range cap(results) {
					switch err := <-results; {
					case err == nil:
						done++
					case !errors.Is(err, context.Canceled) && !errors.Is(err, nbd.ErrHang):
						t.Errorf("the client got an error reply: %v", err)
					}
				}
				if took := time.Since(began); took > 10*time.Second || done > 10 {
					t.Errorf("the waiting writes ended after %v, and %d were carried out", took, done)
				}
			})
		})
	}
}
