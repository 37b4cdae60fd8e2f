package restore

import (
	"container/list"
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"
)

// Comes from: the reads of all views on one server. Does: bounds their downloads and their memory, keeps what was
// downloaded last, and lets concurrent readers share one download. Goes to: the store.

const (
	// downloadBytes bounds the downloads in flight, by their decoded size. Further reads wait.
	downloadBytes = 64 << 20
	// downloadsMax bounds the number of downloads in flight.
	downloadsMax = 32
)

// ErrTooLarge means that the open views leave too little memory for another view's map of which record wrote which
// bytes.
var ErrTooLarge = errors.New("the open backups would take too much memory; close one of them, or use another server")

// ViewCache is the memory that the open backups (views) of a server share. It is safe for concurrent use.
type ViewCache struct {
	downloads *semaphore.Weighted
	maps      *semaphore.Weighted // bounds the memory of the views' maps of records; only TryAcquire is used
	dataMax   int64
	views     atomic.Uint64 // the number of views so far

	mu    sync.Mutex // guards the fields below; no I/O under it
	items map[cacheKey]*cached
	order list.List // of the *cached that are loaded; the most recently used first
	bytes int64     // the total size of the items in order. Invariant: at most dataMax
}

// NewViewCache returns a cache for up to dataBytes of downloaded data. The maps of its views may take mapBytes in all.
func NewViewCache(dataBytes, mapBytes int64) *ViewCache {
	return &ViewCache{downloads: semaphore.NewWeighted(downloadBytes), maps: semaphore.NewWeighted(mapBytes), dataMax: dataBytes,
		items: map[cacheKey]*cached{}}
}

type cacheKey struct {
	view uint64
	what any // identifies the item within its view; must be comparable, because it is part of a map key
}

// cached is one download. Its loader sets value, err and abandoned, and then closes done.
type cached struct {
	key       cacheKey
	bytes     int64
	done      chan struct{}
	value     any
	err       error
	abandoned bool          // the loader's context ended, so other readers ignore err and load again
	place     *list.Element // the item's element in ViewCache.order; nil until it is loaded
}

// fetch returns the cached result for the key what in view v. It calls load unless the result is cached or another
// reader is loading it. bytes is the size of the result, which the caller must not change. Errors are not cached.
func fetch[V any](ctx context.Context, v *View, what any, bytes int64, load func(context.Context) (V, error)) (V, error) {
	var none V
	c := v.cache
	for {
		item, ours := c.claim(cacheKey{v.id, what}, bytes)
		if ours {
			c.load(ctx, item, func() (any, error) { return load(ctx) })
		}
		select {
		case <-item.done:
		case <-ctx.Done():
		}
		switch {
		case ctx.Err() != nil:
			return none, ctx.Err()
		case item.err == nil:
			return item.value.(V), nil
		case !item.abandoned:
			return none, item.err
		}
	}
}

// loadCached is the archive.Cache of the view's base.
func (v *View) loadCached(ctx context.Context, what any, bytes int64, load func(context.Context) (any, error)) (any, error) {
	return fetch(ctx, v, what, bytes, load)
}

// claim returns the item of a key. If the item is new, the caller must load it.
func (c *ViewCache) claim(key cacheKey, bytes int64) (_ *cached, isNew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	item := c.items[key]
	if item == nil {
		item = &cached{key: key, bytes: bytes, done: make(chan struct{})}
		c.items[key] = item
		return item, true
	}
	if item.place != nil {
		c.order.MoveToFront(item.place)
	}
	return item, false
}

func (c *ViewCache) load(ctx context.Context, item *cached, load func() (any, error)) {
	defer close(item.done)
	weight := min(max(item.bytes, downloadBytes/downloadsMax), downloadBytes)
	item.err = c.downloads.Acquire(ctx, weight)
	if item.err == nil {
		item.value, item.err = load()
		c.downloads.Release(weight)
	}
	item.abandoned = ctx.Err() != nil
	c.mu.Lock()
	defer c.mu.Unlock()
	if item.err != nil {
		delete(c.items, item.key)
		return
	}
	item.place = c.order.PushFront(item)
	c.bytes += item.bytes
	for c.bytes > c.dataMax {
		c.evictLocked(c.order.Back().Value.(*cached))
	}
}

func (c *ViewCache) evictLocked(item *cached) {
	c.order.Remove(item.place)
	c.bytes -= item.bytes
	delete(c.items, item.key)
}

// forget drops the data of a view.
func (c *ViewCache) forget(v *View) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, item := range c.items {
		if key.view == v.id && item.place != nil {
			c.evictLocked(item)
		}
	}
}
