package admin_test

import (
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Bug: a snapshot typed at a server that was just removing its copy was refused with "server has stopped".
func TestCommandGoesToAPeerIfTheCopyIsRemovedUnderIt(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		db, err := c.Operator(0).Create(t.Context(), "db", client.CreateRequest{SizeBytes: c.Volume.Size, Servers: []string{"a", "b"}, Async: []string{"c"}})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		v, resume := c.Servers[2].Volume("db"), make(chan struct{})
		v.OnLoop(func() { <-resume }) // the command waits for the loop until the removal has begun
		time.Sleep(time.Millisecond)
		var all sync.WaitGroup
		all.Go(func() {
			c.Must(c.Operator(2).ByID(db.UUID).Snapshot(t.Context(), "db", client.SnapshotRequest{Name: "monday"}))
		})
		time.Sleep(time.Millisecond)
		all.Go(func() { c.Servers[2].Host().End(func() *volume.Volume { return v }, func(volume.Life) {}) })
		time.Sleep(time.Millisecond)
		close(resume)
		all.Wait()
	})
}
