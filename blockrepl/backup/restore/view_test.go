package restore

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func TestCacheBoundsAndSharesDownloads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := &View{cache: NewViewCache(10<<10, 0)}
		var running atomic.Int32
		var readers sync.WaitGroup
		proceed := make(chan struct{})
		read := func(ctx context.Context, key int) {
			got, err := fetch(ctx, v, key, 1<<10, func(ctx context.Context) (int, error) {
				running.Add(1)
				defer running.Add(-1)
				select {
				case <-proceed:
				case <-ctx.Done():
				}
				return key, ctx.Err()
			})
			if ctx.Err() == nil && (err != nil || got != key) {
				t.Errorf("got %d, %v; want %d", got, err, key)
			}
		}
		impatient, giveUp := context.WithCancel(t.Context())
		readers.Go(func() { read(impatient, 0) })
		synctest.Wait()
		for range 5 {
			readers.Go(func() { read(t.Context(), 0) })
		}
		synctest.Wait()
		if running.Load() != 1 {
			t.Errorf("six readers of one page: got %d downloads, want 1", running.Load())
		}
		giveUp() // another reader takes the download over
		for key := range 100 {
			readers.Go(func() { read(t.Context(), key) })
		}
		synctest.Wait()
		if running.Load() != downloadsMax {
			t.Errorf("got %d downloads at once, want %d", running.Load(), downloadsMax)
		}
		close(proceed)
		readers.Wait()
		if len(v.cache.items) != 10 {
			t.Errorf("the cache has %d items, want 10", len(v.cache.items))
		}
	})
}
