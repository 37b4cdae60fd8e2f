// Package archivetest has archive stores that fail on demand, for tests.
package archivetest

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// Faults describes how a store treats one server's calls. The integers are percentages of calls.
type Faults struct {
	Slow     time.Duration // upper bound of a call's latency, which reorders concurrent calls
	ListLag  time.Duration // new objects are not listed for this long
	Refuse   int           // the call fails without effect
	NoReply  int           // the call takes effect, but fails
	Hang     int           // the call times out; half of such writes take effect minutes later
	Repeat   int           // the write takes effect again minutes later
	NoChunks bool          // writes of chunks are refused, so no base (full backup) completes
	Denies   string        // a policy refuses writes and listings below this top directory
}

type Object struct {
	data []byte // never modified; nil in a delete marker
	time time.Time
	// id identifies the version, and is "" unless the bucket keeps versions.
	id   string
	cold bool
}

func (o Object) tag() string {
	if o.data == nil {
		return ""
	}
	return fmt.Sprint(crc32.ChecksumIEEE(o.data))
}

// Bucket is an object store in memory, for tests in virtual time. Servers reach it through a Store each.
type Bucket struct {
	Versioned     bool // behaves like S3 rather than a directory
	Unconditional bool // ignores If-Match
	AddOnly       bool // refuses the deletions of all but OtherKeys
	NoLock        bool // has no object lock, even through Locking
	Logf          func(string, ...any)

	mu      sync.Mutex // guards the fields below
	Rand    *rand.Rand
	Objects map[string]Object
	faults  [OtherKeys + 1]Faults // by server
	// versions holds the versions of each object, oldest first, and retained each version's retention, by
	// its id. Both are nil until Locking is called.
	versions map[string][]Object
	retained map[string]objstore.ObjectLock
	lastID   int
	losses   int // objects that were lost or damaged
}

var errAway = errors.New("the archive is away")

// DelayMax bounds the time between a call and a delayed or repeated effect of its write.
const DelayMax = 2 * time.Minute

// OtherKeys is the index of a client that is no server, and whose keys may always delete.
const OtherKeys = 3

// At returns the Store through which the server with that index reaches the bucket.
func (b *Bucket) At(server int) Store { return Store{Bucket: b, server: server} }

// Copy returns a new store that has the bucket's current objects and no faults. It also returns how many objects the
// bucket has lost so far.
func (b *Bucket) Copy() (Store, int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return Store{Bucket: &Bucket{Rand: rand.New(rand.NewPCG(0, 0)), Objects: maps.Clone(b.Objects), Logf: func(string, ...any) {}}}, b.losses
}

// SetFaults sets the faults of the servers with these indexes.
func (b *Bucket) SetFaults(f Faults, servers ...int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, i := range servers {
		b.faults[i] = f
	}
}

// Lose simulates lost objects. It passes the sorted names that contain dir to pick, and deletes the objects that pick
// returns.
func (b *Bucket) Lose(dir string, pick func(names []string) []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(b.Objects)), func(name string) bool { return !strings.Contains(name, dir) })
	if len(names) == 0 {
		return
	}
	for _, name := range pick(names) {
		b.Logf("the store loses %s", name)
		delete(b.Objects, name)
		b.losses++
	}
}

// Freeze moves the objects whose names have a prefix to cold storage.
func (b *Bucket) Freeze(prefix string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for name, o := range b.Objects {
		o.cold = o.cold || strings.HasPrefix(name, prefix)
		b.Objects[name] = o
	}
}

// Store is one server's connection to a Bucket.
type Store struct {
	*Bucket
	server    int
	retention objstore.Retention // for new objects
	version   string             // the id of the version that reads return; "" is the present one
}

// call runs op under the bucket's lock, subject to the server's faults. write describes a call that changes the bucket,
// such as "put NAME", and is empty for a read.
func (s Store) call(ctx context.Context, write string, op func() error) error {
	s.mu.Lock()
	f := s.faults[s.server]
	hit := func(percent int) bool { return s.Rand.IntN(100) < percent }
	refuse := hit(f.Refuse)
	noReply := hit(f.NoReply)
	hang := hit(f.Hang)
	repeat := hit(f.Repeat)
	lands := hit(50)
	latency, delay := time.Duration(s.Rand.Int64N(int64(f.Slow)+1)), time.Duration(s.Rand.Int64N(int64(DelayMax)))
	s.mu.Unlock()
	apply := func(delayed bool) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		before := len(s.Objects)
		err := op()
		// A late delete is a loss, because a newer backup may use the chunk.
		if delayed && len(s.Objects) < before && strings.Contains(write, "chunks/") {
			s.losses++
		}
		if write != "" && err == nil && !strings.Contains(write, "locks/") {
			s.Logf("%c: %s (delayed: %v)", 'a'+s.server, write, delayed)
		}
		return err
	}
	if f.Denies != "" && strings.Contains(write, " "+f.Denies+"/") {
		return fmt.Errorf("%s: %w", write, fs.ErrPermission)
	}
	if refuse || f.NoChunks && strings.Contains(write, "chunks/") {
		return errAway
	}
	if write != "" && (repeat || hang && lands) {
		time.AfterFunc(delay, func() { _ = apply(true) })
	}
	if hang {
		latency = 30 * time.Second // the real stores' timeout
	}
	if latency > 0 && !clock.Sleep(ctx, latency) {
		return ctx.Err()
	}
	if hang {
		return objstore.ErrSilent
	}
	if err := apply(false); !noReply {
		return err
	}
	return errAway
}

func (s Store) String() string { return "memory" }

func (s Store) MayKeepVersions() bool { return s.Versioned }

func (s Store) Put(ctx context.Context, name string, b []byte, once bool) error {
	return s.call(ctx, "put "+name, func() error {
		if _, ok := s.Objects[name]; ok && once {
			return objstore.ErrExists
		}
		s.store(name, b)
		return nil
	})
}

func (s Store) Swap(ctx context.Context, name string, b []byte, tag string) (string, error) {
	return Object{data: b}.tag(), s.call(ctx, "swap "+name, func() error {
		if !s.Unconditional && s.Objects[name].tag() != tag {
			return objstore.ErrExists
		}
		s.store(name, b)
		return nil
	})
}

func (s Store) Delete(ctx context.Context, name string) error {
	if s.AddOnly && s.server != OtherKeys {
		return fmt.Errorf("delete %s: %w", name, fs.ErrPermission)
	}
	return s.call(ctx, "delete "+name, func() error {
		s.store(name, nil)
		return nil
	})
}

func (s Store) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	b, _, err := s.Load(ctx, name, bytesMax)
	return b, err
}

func (s Store) GetRange(ctx context.Context, name string, off int64, n int) ([]byte, error) {
	b, err := s.Get(ctx, name, 0)
	if err != nil {
		return nil, err
	}
	if int64(len(b)) < off+int64(n) {
		return nil, objstore.ErrCorrupt
	}
	return b[off:][:n:n], nil
}

func (s Store) Load(ctx context.Context, name string, _ int) ([]byte, string, error) {
	var o Object
	err := s.call(ctx, "", func() error {
		o = s.find(name)
		if o.data == nil {
			return objstore.ErrMissing
		}
		if o.cold {
			o = Object{}
			return fmt.Errorf("read %s: %w: %w", name, fs.ErrPermission, objstore.ErrCold)
		}
		return nil
	})
	return slices.Clone(o.data), o.tag(), err
}

// below lists the objects below dir at any depth, sorted by name.
func (s Store) below(ctx context.Context, dir string) (list []objstore.Object, err error) {
	prefix := dir + "/"
	err = s.call(ctx, "", func() error {
		if denied := s.faults[s.server].Denies; denied != "" && strings.HasPrefix(prefix, denied+"/") {
			return fmt.Errorf("list %s: %w", dir, fs.ErrPermission)
		}
		for name, o := range s.Objects {
			if rest, ok := strings.CutPrefix(name, prefix); ok && time.Since(o.time) >= s.faults[s.server].ListLag {
				list = append(list, objstore.Object{Name: rest, Bytes: int64(len(o.data)), Time: o.time, Cold: o.cold})
			}
		}
		return nil
	})
	slices.SortFunc(list, func(a, b objstore.Object) int { return strings.Compare(a.Name, b.Name) })
	return list, err
}

func (s Store) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	list, err := s.below(ctx, dir)
	for _, o := range list {
		if err == nil && o.Name > after && !strings.Contains(o.Name, "/") {
			err = visit(o)
		}
	}
	return err
}

func (s Store) Dirs(ctx context.Context, dir string) (dirs []string, err error) {
	list, err := s.below(ctx, dir)
	for _, o := range list {
		if name, _, ok := strings.Cut(o.Name, "/"); ok {
			dirs = append(dirs, name)
		}
	}
	return slices.Compact(dirs), err
}
