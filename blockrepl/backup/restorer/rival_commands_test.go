package restorer_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestRestoreReplacesNoRunningRestoreAndNoClone(t *testing.T) {
	b := &archivetest.Bucket{Rand: servertest.Seeded(t), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
	with := func(o *server.Options) {
		o.Archive, o.Rand, o.PeerTimeout = &uploader.Options{Store: b.At(int(o.ID[0] - 'a'))}, rand.Uint64, 10*time.Second
	}
	servertest.InBubble(t, 3, with, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.PutDay("vol0", "monday", "monday")
		c.PutDay("vol0", "friday", "friday")
		time.Sleep(time.Minute) // virtual time
		c.AwaitArchive(0)
		c.PutDay("vol0", "sunday", "sunday")
		sunday := fmt.Sprint(uint64(c.Vol(0).State().Committed))
		c.PutDay("vol0", "easter", "easter")
		time.Sleep(time.Minute) // virtual time
		c.AwaitArchive(0)
		restore := func(ctx context.Context, i int, volume, to string) (client.FromArchiveReport, error) {
			return c.Operator(i).FromArchive(ctx, volume, client.FromArchiveRequest{Volume: "vol0", To: to})
		}

		c.Must(c.Operator(0).Create(t.Context(), "old", client.CreateRequest{SizeBytes: c.Volume.Size, Servers: []string{"a", "b", "c"}}))
		b.SetFaults(archivetest.Faults{Slow: time.Minute}, 0)
		ctx, cancel := context.WithCancel(t.Context())
		var first sync.WaitGroup
		first.Go(func() { _, _ = restore(ctx, 0, "old", "") })
		for table := map[string]record.Seq{}; len(table) == 0; time.Sleep(time.Second) { // virtual time
			table, _ = c.Servers[1].Volume("old").Writers(ctx)
		}
		_, err := restore(t.Context(), 1, "old", sunday)
		wantCode(t, err, client.CodeRefused, "another command, at server a, is filling volume old")
		cancel()
		first.Wait()
		b.SetFaults(archivetest.Faults{}, 0)

		c.Must(restore(t.Context(), 1, "old", sunday)) // an unfinished restore may give way to another moment
		c.WantDay(0, "old", "sunday")
		c.Must(restore(t.Context(), 2, "old", "")) // and so may a finished one
		c.WantDay(0, "old", "easter")

		c.Before("draft", func() {
			_, err := restore(t.Context(), 1, "test.partial", "")
			wantCode(t, err, client.CodeRefused, "is filling volume test.partial with a clone")
		})
		c.Must(c.Operator(0).Clone(t.Context(), "vol0", client.CloneRequest{At: "monday", To: "test"}, nil))
		_, err = restore(t.Context(), 1, "test", "")
		wantCode(t, err, client.CodeRefused, "holds a complete clone")
		c.WantDay(0, "test", "monday")
	})
}

func TestDrillRemovesItsOwnScratchVolumeOnly(t *testing.T) {
	withArchive(t, func(t *testing.T, c *servertest.Cluster, b *archivetest.Bucket) {
		done := startSlowDrill(c, t.Context(), b)
		name := scratch(c).Name()
		c.Must(c.Operator(0).Rename(t.Context(), name, client.RenameRequest{To: "moved"}))
		other, err := c.Operator(0).Create(t.Context(), "other", client.CreateRequest{SizeBytes: c.Volume.Size, Servers: []string{"a", "b"}})
		c.Must(nil, err)
		c.Before("remove", func() {
			time.Sleep(30 * time.Second) // virtual time, until the old name is free
			c.Must(c.Operator(0).Rename(t.Context(), "other", client.RenameRequest{To: name}))
		})
		if r := <-done; !r.Passed || c.Servers[0].Volume("moved") != nil || scratch(c) == nil || scratch(c).UUID().String() != other.UUID {
			t.Fatalf("the drill (%+v) has removed the wrong volume", r)
		}
		c.PutDay(name, "monday", "x")
		_, err = drill(c, t.Context())
		wantCode(t, err, client.CodeRefused, "has written to volume "+name)
	})
}

func TestDrillWaitsForAFormerMastersDrill(t *testing.T) {
	withArchivedVolume(t, func(t *testing.T, c *servertest.Cluster, b *archivetest.Bucket) {
		done := startSlowDrill(c, t.Context(), b)
		c.Must(c.Promote(1, replica.Promote{}))
		_, err := drill(c, t.Context())
		wantCode(t, err, client.CodeRefused, "already running")
		if r := <-done; !r.Passed {
			t.Errorf("the first drill: %+v", r)
		}
	})
}
