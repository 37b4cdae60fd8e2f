package storetest

import (
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// AddOnly is a store whose keys may not delete.
type AddOnly struct{ objstore.Store }

func (AddOnly) Delete(context.Context, string) error { return fs.ErrPermission }

// Failing is a Store whose calls fail at random, before or after taking effect, or while a test says so.
type Failing struct {
	objstore.Store
	Away atomic.Bool // reads and writes fail; listings and deletions still work
	Full atomic.Bool // Put fails for chunks
	Hung atomic.Bool // Load, which reads the manifest, hangs

	Part int // percentage of random failures
	mu   sync.Mutex
	Rand *rand.Rand // nil for no random failures; guarded by mu, since chunks upload concurrently
}

// ErrStore is the transient error of Failing.
var ErrStore = errors.New("the store does not answer")

// fail returns ErrStore at random.
func (f *Failing) fail() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.Rand != nil && f.Rand.IntN(100) < f.Part {
		return ErrStore
	}
	return nil
}

func (f *Failing) Put(ctx context.Context, name string, b []byte, once bool) error {
	if f.Away.Load() || f.Full.Load() && strings.Contains(name, "chunks/") || f.fail() != nil {
		return ErrStore
	}
	return errors.Join(f.Store.Put(ctx, name, b, once), f.fail())
}

func (f *Failing) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	if f.Away.Load() || f.fail() != nil {
		return nil, ErrStore
	}
	return f.Store.Get(ctx, name, bytesMax)
}

func (f *Failing) GetRange(ctx context.Context, name string, off int64, n int) ([]byte, error) {
	if f.Away.Load() {
		return nil, ErrStore
	}
	return f.Store.GetRange(ctx, name, off, n)
}

func (f *Failing) Load(ctx context.Context, name string, bytesMax int) ([]byte, string, error) {
	if f.Away.Load() || f.fail() != nil {
		return nil, "", ErrStore
	}
	if f.Hung.Load() {
		<-ctx.Done()
		return nil, "", ctx.Err()
	}
	return f.Store.Load(ctx, name, bytesMax)
}

func (f *Failing) Swap(ctx context.Context, name string, b []byte, tag string) (string, error) {
	if f.Away.Load() || f.fail() != nil {
		return "", ErrStore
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
