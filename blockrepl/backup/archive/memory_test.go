package archive

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"
)

// memoryStore is a Store in memory, because fsyncs would dominate the tests' time.
type memoryStore struct {
	versioned     bool // like a bucket with versions
	unconditional bool // Swap ignores the tag

	mu   sync.Mutex
	list map[string][]byte
	time map[string]time.Time
	cold map[string]bool // the objects in a class such as Glacier
	// thawed lets cold objects be read.
	thawed bool
}

func newMemoryStore() *memoryStore {
	return &memoryStore{list: map[string][]byte{}, time: map[string]time.Time{}}
}

func (m *memoryStore) String() string { return "memory" }

func (m *memoryStore) Put(_ context.Context, name string, b []byte, once bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, there := m.list[name]; there && once {
		return ErrExists
	}
	m.list[name], m.time[name] = bytes.Clone(b), time.Now()
	delete(m.cold, name)
	return nil
}

func (m *memoryStore) Get(_ context.Context, name string, bytesMax int) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	b, there := m.list[name]
	if !there {
		return nil, ErrMissing
	}
	if m.cold[name] && !m.thawed {
		return nil, Refusal(ErrCold)
	}
	if len(b) > bytesMax {
		return nil, fmt.Errorf("%w: it has more than %d bytes", ErrCorrupt, bytesMax)
	}
	return bytes.Clone(b), nil
}

func (m *memoryStore) GetRange(_ context.Context, name string, off int64, n int) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch b, there := m.list[name]; {
	case !there:
		return nil, ErrMissing
	case m.cold[name] && !m.thawed:
		return nil, Refusal(ErrCold)
	case int64(len(b)) < off+int64(n):
		return nil, fmt.Errorf("%w: it has fewer than %d bytes", ErrCorrupt, off+int64(n))
	default:
		return bytes.Clone(b[off:][:n]), nil
	}
}

func (m *memoryStore) MayKeepVersions() bool { return m.versioned }

func (m *memoryStore) Load(ctx context.Context, name string, bytesMax int) ([]byte, string, error) {
	b, err := m.Get(ctx, name, bytesMax)
	if err != nil {
		return nil, "", err
	}
	return b, m.tagOf(b), nil
}

func (m *memoryStore) tagOf(b []byte) string {
	if m.unconditional {
		return "x"
	}
	return fmt.Sprintf("%x", sha256.Sum256(b))
}

func (m *memoryStore) Swap(_ context.Context, name string, b []byte, tag string) (string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if had, there := m.list[name]; !m.unconditional && (there != (tag != "") || there && m.tagOf(had) != tag) {
		return "", ErrExists
	}
	m.list[name], m.time[name] = bytes.Clone(b), time.Now()
	delete(m.cold, name)
	return m.tagOf(b), nil
}

func (m *memoryStore) List(_ context.Context, dir, after string, visit func(Object) error) error {
	m.mu.Lock()
	var list []Object
	for _, name := range slices.Sorted(maps.Keys(m.list)) {
		if rest, ok := strings.CutPrefix(name, dir+"/"); ok && rest > after && !strings.Contains(rest, "/") {
			list = append(list, Object{Name: rest, Bytes: int64(len(m.list[name])), Time: m.time[name], Cold: m.cold[name]})
		}
	}
	m.mu.Unlock()
	for _, o := range list {
		if err := visit(o); err != nil {
			return err
		}
	}
	return nil
}

func (m *memoryStore) Dirs(_ context.Context, dir string) (list []string, _ error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(m.list)) {
		if rest, ok := strings.CutPrefix(name, dir+"/"); ok && strings.Contains(rest, "/") {
			list = append(list, rest[:strings.Index(rest, "/")])
		}
	}
	return slices.Compact(list), nil
}

func (m *memoryStore) Delete(_ context.Context, name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.list, name)
	return nil
}

// failing is a Store whose calls randomly fail before or after taking effect.
type failing struct {
	Store
	part int // percentage of failures
	mu   sync.Mutex
	r    *rand.Rand // guarded by mu, since chunks upload concurrently
}

var errStore = errors.New("the store does not answer")

func (f *failing) fail() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.r.IntN(100) < f.part {
		return errStore
	}
	return nil
}

func (f *failing) Put(ctx context.Context, name string, b []byte, once bool) error {
	if err := f.fail(); err != nil {
		return err
	}
	return errors.Join(f.Store.Put(ctx, name, b, once), f.fail())
}

func (f *failing) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	if err := f.fail(); err != nil {
		return nil, err
	}
	return f.Store.Get(ctx, name, bytesMax)
}

func (f *failing) Load(ctx context.Context, name string, bytesMax int) ([]byte, string, error) {
	if err := f.fail(); err != nil {
		return nil, "", err
	}
	return f.Store.Load(ctx, name, bytesMax)
}

func (f *failing) Swap(ctx context.Context, name string, b []byte, tag string) (string, error) {
	if err := f.fail(); err != nil {
		return "", err
	}
	tag, err := f.Store.Swap(ctx, name, b, tag)
	return tag, errors.Join(err, f.fail())
}

func (f *failing) List(ctx context.Context, dir, after string, visit func(Object) error) error {
	if err := f.fail(); err != nil {
		return err
	}
	return f.Store.List(ctx, dir, after, visit)
}

func (f *failing) Delete(ctx context.Context, name string) error {
	if err := f.fail(); err != nil {
		return err
	}
	return errors.Join(f.Store.Delete(ctx, name), f.fail())
}

// names returns the full names of the objects below dir, in order.
func (m *memoryStore) names(dir string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.list)), func(name string) bool { return !strings.HasPrefix(name, dir+"/") })
}

// The kinds of objects that tests forge, as package archive documents them.
const (
	chunkKind       = 4
	pinKind         = 5
	descriptionKind = 7
)

// forged returns an object of an archive that is neither compressed nor encrypted.
func forged(kind byte, content []byte) []byte {
	header := binary.LittleEndian.AppendUint64([]byte{'B', 'R', 'A', 1, kind, 0, 0, 0}, uint64(len(content)))
	b := slices.Concat(header, make([]byte, 32), content)
	sum := sha256.Sum256(b)
	return append(b, sum[:]...)
}

// contentOf returns the content of an object that is neither compressed nor encrypted.
func contentOf(object []byte) []byte { return object[48 : len(object)-sha256.Size] }
