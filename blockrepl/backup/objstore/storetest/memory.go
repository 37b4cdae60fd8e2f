package storetest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// MemoryStore is a Store in memory, because fsyncs would dominate the tests' time.
type MemoryStore struct {
	Versioned     bool // like a bucket with versions
	Unconditional bool // Swap ignores the tag

	Mu      sync.Mutex           // guards the maps
	Objects map[string][]byte    // by name
	Times   map[string]time.Time // when each object was stored
	Cold    map[string]bool      // the objects in a class such as Glacier
	// Thawed lets cold objects be read.
	Thawed bool
}

// NewMemoryStore returns an empty store.
func NewMemoryStore() *MemoryStore {
	return &MemoryStore{Objects: map[string][]byte{}, Times: map[string]time.Time{}}
}

func (m *MemoryStore) String() string { return "memory" }

func (m *MemoryStore) Put(_ context.Context, name string, b []byte, once bool) error {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	if _, there := m.Objects[name]; there && once {
		return objstore.ErrExists
	}
	m.Objects[name], m.Times[name] = bytes.Clone(b), time.Now()
	delete(m.Cold, name)
	return nil
}

func (m *MemoryStore) Get(_ context.Context, name string, bytesMax int) ([]byte, error) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	b, there := m.Objects[name]
	if !there {
		return nil, objstore.ErrMissing
	}
	if m.Cold[name] && !m.Thawed {
		return nil, objstore.Refusal(objstore.ErrCold)
	}
	if len(b) > bytesMax {
		return nil, fmt.Errorf("%w: it has more than %d bytes", objstore.ErrCorrupt, bytesMax)
	}
	return bytes.Clone(b), nil
}

func (m *MemoryStore) GetRange(_ context.Context, name string, off int64, n int) ([]byte, error) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	switch b, there := m.Objects[name]; {
	case !there:
		return nil, objstore.ErrMissing
	case m.Cold[name] && !m.Thawed:
		return nil, objstore.Refusal(objstore.ErrCold)
	case int64(len(b)) < off+int64(n):
		return nil, fmt.Errorf("%w: it has fewer than %d bytes", objstore.ErrCorrupt, off+int64(n))
	default:
		return bytes.Clone(b[off:][:n]), nil
	}
}

func (m *MemoryStore) MayKeepVersions() bool { return m.Versioned }

func (m *MemoryStore) Load(ctx context.Context, name string, bytesMax int) ([]byte, string, error) {
	b, err := m.Get(ctx, name, bytesMax)
	if err != nil {
		return nil, "", err
	}
	return b, m.tagOf(b), nil
}

func (m *MemoryStore) tagOf(b []byte) string {
	if m.Unconditional {
		return "x"
	}
	return fmt.Sprintf("%x", sha256.Sum256(b))
}

func (m *MemoryStore) Swap(_ context.Context, name string, b []byte, tag string) (string, error) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	if had, there := m.Objects[name]; !m.Unconditional && (there != (tag != "") || there && m.tagOf(had) != tag) {
		return "", objstore.ErrExists
	}
	m.Objects[name], m.Times[name] = bytes.Clone(b), time.Now()
	delete(m.Cold, name)
	return m.tagOf(b), nil
}

func (m *MemoryStore) List(_ context.Context, dir, after string, visit func(objstore.Object) error) error {
	m.Mu.Lock()
	var list []objstore.Object
	for _, name := range slices.Sorted(maps.Keys(m.Objects)) {
		if rest, ok := strings.CutPrefix(name, dir+"/"); ok && rest > after && !strings.Contains(rest, "/") {
			list = append(list, objstore.Object{Name: rest, Bytes: int64(len(m.Objects[name])), Time: m.Times[name], Cold: m.Cold[name]})
		}
	}
	m.Mu.Unlock()
	for _, o := range list {
		if err := visit(o); err != nil {
			return err
		}
	}
	return nil
}

func (m *MemoryStore) Dirs(_ context.Context, dir string) (list []string, _ error) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(m.Objects)) {
		if rest, ok := strings.CutPrefix(name, dir+"/"); ok && strings.Contains(rest, "/") {
			list = append(list, rest[:strings.Index(rest, "/")])
		}
	}
	return slices.Compact(list), nil
}

func (m *MemoryStore) Delete(_ context.Context, name string) error {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	delete(m.Objects, name)
	return nil
}

// Names returns the full names of the objects below dir, in order.
func (m *MemoryStore) Names(dir string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.Objects)), func(name string) bool { return !strings.HasPrefix(name, dir+"/") })
}

// DropSums deletes all block checksums.
func (m *MemoryStore) DropSums() {
	maps.DeleteFunc(m.Objects, func(name string, _ []byte) bool { return strings.Contains(name, "/sums/") })
}

// Age makes all objects older.
func (m *MemoryStore) Age(by time.Duration) {
	for name, at := range m.Times {
		m.Times[name] = at.Add(-by)
	}
}
