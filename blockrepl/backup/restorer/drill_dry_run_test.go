package restorer_test

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// traces is a server's store and log. It counts what a drill leaves in them.
type traces struct {
	objstore.Store
	changes atomic.Int64 // of objects, except the heartbeats, which the server stores anyway
	lines   atomic.Int64 // of the log, that mention a drill
}

func (s *traces) count(name string) {
	if !strings.HasPrefix(name, "heartbeats/") {
		s.changes.Add(1)
	}
}

func (s *traces) Put(ctx context.Context, name string, b []byte, once bool) error {
	s.count(name)
	return s.Store.Put(ctx, name, b, once)
}

func (s *traces) Swap(ctx context.Context, name string, b []byte, tag string) (string, error) {
	s.count(name)
	return s.Store.Swap(ctx, name, b, tag)
}

func (s *traces) Delete(ctx context.Context, name string) error {
	s.count(name)
	return s.Store.Delete(ctx, name)
}

func (s *traces) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("restore drill")) {
		s.lines.Add(1)
	}
	return len(line), nil
}

// withTraces runs f on one idle server whose volume is archived.
func withTraces(t *testing.T, f func(*testing.T, *servertest.Cluster, *archivetest.Bucket, *traces)) {
	b := &archivetest.Bucket{Rand: servertest.Seeded(t), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
	s := &traces{Store: b.At(0)}
	with := func(o *server.Options) {
		o.Archive = &uploader.Options{Store: s}
		o.Logger = slog.New(slog.NewMultiHandler(o.Logger.Handler(), slog.NewTextHandler(s, nil)))
	}
	servertest.InBubble(t, 1, with, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		c.Connect(0, "db").Write(4096, []byte("data"))
		time.Sleep(5 * time.Minute) // virtual time
		c.AwaitArchive(0)
		synctest.Wait()
		f(t, c, b, s)
	})
}

func TestDryRunOfADrillStoresNothing(t *testing.T) {
	withTraces(t, func(t *testing.T, c *servertest.Cluster, _ *archivetest.Bucket, s *traces) {
		for _, dryRun := range []bool{true, false} { // the real drill shows that the counts would notice
			changes, last := s.changes.Load(), c.Vol(0).State().Committed
			if r, err := c.Operator(0).Drill(t.Context(), "vol0", client.DrillRequest{DryRun: dryRun}); err != nil || r.Failure != "" {
				t.Fatalf("dry run %t: got %+v, %v", dryRun, r, err)
			}
			synctest.Wait()
			objects, records := s.changes.Load()-changes, c.Vol(0).State().Committed-last
			if (objects == 0) != dryRun || (records == 0) != dryRun || scratch(c) != nil {
				t.Errorf("dry run %t: %d objects changed, %d records were written, a scratch volume stays: %t", dryRun, objects, records, scratch(c) != nil)
			}
		}
	})
}

// Bug: a dry run that waited for the archive kept other drills from starting, and logged that a drill had failed.
func TestDryRunOfADrillTakesNoLockAndLogsNoFailure(t *testing.T) {
	withTraces(t, func(t *testing.T, c *servertest.Cluster, b *archivetest.Bucket, s *traces) {
		b.SetFaults(archivetest.Faults{Refuse: 100}, 0)
		c.Connect(0, "db").Write(0, []byte("more"))
		op := c.Operator(0)
		mustFail := func(dryRun bool) {
			if r, err := op.Drill(t.Context(), "vol0", client.DrillRequest{DryRun: dryRun}); err != nil || !strings.Contains(r.Failure, "not restorable") {
				t.Errorf("dry run %t: got %+v, %v; want a failure of the archive", dryRun, r, err)
			}
		}
		mustFail(true)
		if n := s.lines.Load(); n != 0 {
			t.Errorf("the dry run has logged %d lines about a drill", n)
		}
		var dry sync.WaitGroup
		dry.Go(func() { mustFail(true) })
		synctest.Wait() // the dry run waits for the archive
		mustFail(false)
		dry.Wait()
		if s.lines.Load() == 0 {
			t.Error("the real drill has logged no failure")
		}
	})
}
