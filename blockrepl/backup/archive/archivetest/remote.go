package archivetest

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// remoteStore is an archive store in a local directory, with faults that affect all servers alike.
type remoteStore struct {
	objstore.Store
	Away atomic.Bool
	Full atomic.Bool // Put fails for chunks
	Hung atomic.Bool // Load, which reads the manifest, hangs
}

// NewRemoteStore returns an empty store in a temporary directory.
func NewRemoteStore(t *testing.T) *remoteStore {
	t.Helper()
	s, err := objstore.Open("file://" + t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return &remoteStore{Store: s}
}

var errAway = errors.New("the archive is away")

func (s *remoteStore) Put(ctx context.Context, name string, b []byte, once bool) error {
	if s.Away.Load() || s.Full.Load() && strings.Contains(name, "chunks/") {
		return errAway
	}
	return s.Store.Put(ctx, name, b, once)
}

func (s *remoteStore) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	if s.Away.Load() {
		return nil, errAway
	}
	return s.Store.Get(ctx, name, bytesMax)
}

func (s *remoteStore) GetRange(ctx context.Context, name string, off int64, n int) ([]byte, error) {
	if s.Away.Load() {
		return nil, errAway
	}
	return s.Store.GetRange(ctx, name, off, n)
}

func (s *remoteStore) Load(ctx context.Context, name string, bytesMax int) ([]byte, string, error) {
	if s.Away.Load() {
		return nil, "", errAway
	}
	if s.Hung.Load() {
		<-ctx.Done()
		return nil, "", ctx.Err()
	}
	return s.Store.Load(ctx, name, bytesMax)
}

func (s *remoteStore) Swap(ctx context.Context, name string, b []byte, tag string) (string, error) {
	if s.Away.Load() {
		return "", errAway
	}
	return s.Store.Swap(ctx, name, b, tag)
}
