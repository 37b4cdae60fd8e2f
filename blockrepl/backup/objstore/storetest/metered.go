package storetest

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// listedBytes is the length of one entry in a listing of Amazon's, for a name as long as that of a part.
const listedBytes = 400

// MeteredStore counts what a reader downloads, and the calls of Put and Get in flight. Each of those takes Delay.
type MeteredStore struct {
	*MemoryStore
	Delay time.Duration

	Downloaded atomic.Int64 // bytes of all objects, ranges and listings
	Requests   atomic.Int64 // reads and listings
	Listed     atomic.Int64 // objects

	mu                 sync.Mutex
	Fetched            int64 // bytes of the chunks and bases that were read whole
	flying, MostFlying int   // requests in flight: now, and at the peak
}

func (m *MeteredStore) request() {
	m.mu.Lock()
	m.flying++
	m.MostFlying = max(m.MostFlying, m.flying)
	m.mu.Unlock()
	time.Sleep(m.Delay)
	m.mu.Lock()
	m.flying--
	m.mu.Unlock()
}

func (m *MeteredStore) count(b []byte, err error) ([]byte, error) {
	m.Requests.Add(1)
	m.Downloaded.Add(int64(len(b)))
	return b, err
}

func (m *MeteredStore) Put(ctx context.Context, name string, b []byte, once bool) error {
	m.request()
	return m.MemoryStore.Put(ctx, name, b, once)
}

func (m *MeteredStore) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	m.request()
	b, err := m.count(m.MemoryStore.Get(ctx, name, bytesMax))
	m.mu.Lock()
	defer m.mu.Unlock()
	if strings.Contains(name, "/chunks/") || strings.Contains(name, "/bases/") {
		m.Fetched += int64(len(b))
	}
	return b, err
}

func (m *MeteredStore) GetRange(ctx context.Context, name string, off int64, n int) ([]byte, error) {
	return m.count(m.MemoryStore.GetRange(ctx, name, off, n))
}

func (m *MeteredStore) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	m.Requests.Add(1)
	return m.MemoryStore.List(ctx, dir, after, func(o objstore.Object) error {
		m.Listed.Add(1)
		m.Downloaded.Add(listedBytes)
		return visit(o)
	})
}

// Bytes returns the size of all objects.
func (m *MeteredStore) Bytes() (n int64) {
	for _, b := range m.Objects {
		n += int64(len(b))
	}
	return n
}
