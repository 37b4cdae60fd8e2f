package restorer_test

import (
	"context"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/staging"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestStagingImageTakesTheBatchesOfOneRunInOrder(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		c.Must(c.Operator(0).Create(t.Context(), "new.partial", client.CreateRequest{SizeBytes: 1 << 20}))
		stagingImages, key := c.Servers[0].Storage().StagingImages(), c.Servers[0].Volume("new.partial").UUID()
		run := func(id byte) staging.Spec { return staging.Spec{Key: key, Volume: record.VolumeID{id}, Name: "new"} }
		begin := func(id, keep byte) error {
			return stagingImages.Begin(t.Context(), run(id), staging.Start{SizeBytes: 1 << 20, Keep: record.VolumeID{keep}})
		}
		put := func(id byte, number uint64, text string, last bool) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return stagingImages.Put(ctx, &staging.Batch{Key: key, Volume: run(id).Volume, Number: number, Note: text, Last: last,
				Changes: []image.Change{{Kind: record.KindWrite, Len: int64(len(text)), Data: []byte(text)}}})
		}
		c.Must(nil, begin(1, 0))
		early := make(chan error)
		go func() { early <- put(1, 1, "two", false) }()
		time.Sleep(time.Millisecond)
		c.Must(nil, put(1, 0, "one", false))
		c.Must(nil, <-early)
		c.Must(nil, put(1, 1, "two again", false)) // as after a detour whose answer was lost
		if put(1, 3, "after a gap", true) == nil || stagingImages.Complete(run(1).Volume) {
			t.Error("a batch was taken out of order")
		}
		c.Must(nil, begin(2, 1))
		if put(1, 0, "stale", false) == nil || begin(3, 1) == nil {
			t.Error("a run has changed the draft of another")
		}
		if !stagingImages.Holds(t.Context(), run(2), []byte("two\x00"), 0) {
			t.Error("the resumed draft has lost its content")
		}
		c.Must(nil, begin(4, 0))
		c.Must(nil, put(4, 0, "4", true))
		if !stagingImages.Holds(t.Context(), run(4), []byte("4\x00\x00"), 0) || !stagingImages.Complete(run(4).Volume) {
			t.Error("a new run has old content, or is not whole")
		}
	})
}
