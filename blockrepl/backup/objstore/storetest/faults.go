package storetest

import (
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// AddOnly is a store whose keys may not delete.
type AddOnly struct{ objstore.Store }

func (AddOnly) Delete(context.Context, string) error { return fs.ErrPermission }

// TollStore counts all that is read.
type TollStore struct {
	MeteredStore
	Requests int // calls of Get
}

func (s *TollStore) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	b, err := s.MemoryStore.Get(ctx, name, bytesMax)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Fetched += int64(len(b))
	s.Requests++
	return b, err
}

// MeteredStore counts the bytes of chunks and bases that are read, and the requests in flight. Each takes Delay.
type MeteredStore struct {
	*MemoryStore
	Delay time.Duration

	mu                 sync.Mutex
	Fetched            int64 // in bytes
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

func (m *MeteredStore) Put(ctx context.Context, name string, b []byte, once bool) error {
	m.request()
	return m.MemoryStore.Put(ctx, name, b, once)
}

func (m *MeteredStore) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	m.request()
	b, err := m.MemoryStore.Get(ctx, name, bytesMax)
	m.mu.Lock()
	defer m.mu.Unlock()
	if strings.Contains(name, "/chunks/") || strings.Contains(name, "/bases/") {
		m.Fetched += int64(len(b))
	}
	return b, err
}

// Bytes returns the size of all objects.
func (m *MeteredStore) Bytes() (n int64) {
	for _, b := range m.Objects {
		n += int64(len(b))
	}
	return n
}

// Failing is a Store whose calls randomly fail before or after taking effect.
type Failing struct {
	objstore.Store
	Part int // percentage of failures
	mu   sync.Mutex
	Rand *rand.Rand // guarded by mu, since chunks upload concurrently
}

// ErrStore is the transient error of Failing.
var ErrStore = errors.New("the store does not answer")

func (f *Failing) fail() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.Rand.IntN(100) < f.Part {
		return ErrStore
	}
	return nil
}

func (f *Failing) Put(ctx context.Context, name string, b []byte, once bool) error {
	if err := f.fail(); err != nil {
		return err
	}
	return errors.Join(f.Store.Put(ctx, name, b, once), f.fail())
}

func (f *Failing) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	if err := f.fail(); err != nil {
		return nil, err
	}
	return f.Store.Get(ctx, name, bytesMax)
}

func (f *Failing) Load(ctx context.Context, name string, bytesMax int) ([]byte, string, error) {
	if err := f.fail(); err != nil {
		return nil, "", err
	}
	return f.Store.Load(ctx, name, bytesMax)
}

func (f *Failing) Swap(ctx context.Context, name string, b []byte, tag string) (string, error) {
	if err := f.fail(); err != nil {
		return "", err
	}
	tag, err := f.Store.Swap(ctx, name, b, tag)
	return tag, errors.Join(err, f.fail())
}

func (f *Failing) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	if err := f.fail(); err != nil {
		return err
	}
	return f.Store.List(ctx, dir, after, visit)
}

func (f *Failing) Delete(ctx context.Context, name string) error {
	if err := f.fail(); err != nil {
		return err
	}
	return errors.Join(f.Store.Delete(ctx, name), f.fail())
}

// Metered is a Store that counts what a reader downloads.
type Metered struct {
	objstore.Store
	Bytes, Requests, Listed atomic.Int64 // Listed counts objects; Bytes includes their listings
}

func (m *Metered) count(b []byte, err error) ([]byte, error) {
	m.Requests.Add(1)
	m.Bytes.Add(int64(len(b)))
	return b, err
}

func (m *Metered) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	return m.count(m.Store.Get(ctx, name, bytesMax))
}

func (m *Metered) GetRange(ctx context.Context, name string, off int64, n int) ([]byte, error) {
	return m.count(m.Store.GetRange(ctx, name, off, n))
}

func (m *Metered) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	m.Requests.Add(1)
	return m.Store.List(ctx, dir, after, func(o objstore.Object) error {
		m.Listed.Add(1)
		m.Bytes.Add(listedBytes)
		return visit(o)
	})
}
