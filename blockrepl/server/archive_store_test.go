package server

import (
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
)

// storeFaults describes how a store treats one server's calls. The integers are percentages of calls.
type storeFaults struct {
	slow     time.Duration // upper bound of a call's latency, which reorders concurrent calls
	listLag  time.Duration // new objects are not listed for this long
	refuse   int           // the call fails without effect
	noReply  int           // the call takes effect, but fails
	hang     int           // the call times out; half of such writes take effect minutes later
	repeat   int           // the write takes effect again minutes later
	noChunks bool          // chunks are refused, so no base completes
}

type simObject struct {
	data []byte // never modified
	time time.Time
}

func (o simObject) tag() string {
	if o.data == nil {
		return ""
	}
	return fmt.Sprint(crc32.ChecksumIEEE(o.data))
}

// simBucket is an object store in memory, for tests in virtual time. Servers reach it through a simStore each.
type simBucket struct {
	versioned     bool // behaves like S3 rather than a directory
	unconditional bool // ignores If-Match
	logf          func(string, ...any)

	mu      sync.Mutex // guards the fields below
	r       *rand.Rand
	objects map[string]simObject
	faults  [3]storeFaults // by server
	losses  int            // objects that were lost or damaged
}

// simDelayMax bounds how long after its call a write can take effect.
const simDelayMax = 2 * time.Minute

// snapshot returns a faultless store with the current objects, and the number of losses so far.
func (b *simBucket) snapshot() (simStore, int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return simStore{simBucket: &simBucket{r: rand.New(rand.NewPCG(0, 0)), objects: maps.Clone(b.objects), logf: func(string, ...any) {}}}, b.losses
}

func (b *simBucket) setFaults(f storeFaults, servers ...int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, i := range servers {
		b.faults[i] = f
	}
}

// lose deletes the objects that pick selects from the sorted names containing dir.
func (b *simBucket) lose(dir string, pick func(names []string) []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(b.objects)), func(name string) bool { return !strings.Contains(name, dir) })
	if len(names) == 0 {
		return
	}
	for _, name := range pick(names) {
		b.logf("the store loses %s", name)
		delete(b.objects, name)
		b.losses++
	}
}

// simStore is one server's connection to a simBucket.
type simStore struct {
	*simBucket
	server int
}

// call runs op under the bucket's lock, subject to the server's faults. write names a call that changes the bucket.
func (s simStore) call(ctx context.Context, write string, op func() error) error {
	s.mu.Lock()
	f := s.faults[s.server]
	hit := func(percent int) bool { return s.r.IntN(100) < percent }
	refuse, noReply, hang, repeat, lands := hit(f.refuse), hit(f.noReply), hit(f.hang), hit(f.repeat), hit(50)
	latency, delay := time.Duration(s.r.Int64N(int64(f.slow)+1)), time.Duration(s.r.Int64N(int64(simDelayMax)))
	s.mu.Unlock()
	apply := func(delayed bool) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		before := len(s.objects)
		err := op()
		if delayed && len(s.objects) < before && strings.Contains(write, "chunks/") { // a newer base may rely on it
			s.losses++
		}
		if write != "" && err == nil && !strings.Contains(write, "locks/") {
			s.logf("%c: %s (delayed: %v)", 'a'+s.server, write, delayed)
		}
		return err
	}
	if refuse || f.noChunks && strings.Contains(write, "chunks/") {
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
		return archive.ErrSilent
	}
	if err := apply(false); !noReply {
		return err
	}
	return errAway
}

func (s simStore) String() string        { return "memory" }
func (s simStore) MayKeepVersions() bool { return s.versioned }

func (s simStore) Put(ctx context.Context, name string, b []byte, once bool) error {
	return s.call(ctx, "put "+name, func() error {
		if _, ok := s.objects[name]; ok && once {
			return archive.ErrExists
		}
		s.objects[name] = simObject{b, time.Now()}
		return nil
	})
}

func (s simStore) Swap(ctx context.Context, name string, b []byte, tag string) (string, error) {
	return simObject{data: b}.tag(), s.call(ctx, "swap "+name, func() error {
		if !s.unconditional && s.objects[name].tag() != tag {
			return archive.ErrExists
		}
		s.objects[name] = simObject{b, time.Now()}
		return nil
	})
}

func (s simStore) Delete(ctx context.Context, name string) error {
	return s.call(ctx, "delete "+name, func() error {
		delete(s.objects, name)
		return nil
	})
}

func (s simStore) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	b, _, err := s.Load(ctx, name, bytesMax)
	return b, err
}

func (s simStore) Load(ctx context.Context, name string, _ int) ([]byte, string, error) {
	var o simObject
	err := s.call(ctx, "", func() error {
		if o = s.objects[name]; o.data == nil {
			return archive.ErrMissing
		}
		return nil
	})
	return slices.Clone(o.data), o.tag(), err
}

// below lists the objects below dir at any depth, sorted by name.
func (s simStore) below(ctx context.Context, dir string) (list []archive.Object, err error) {
	prefix := dir + "/"
	err = s.call(ctx, "", func() error {
		for name, o := range s.objects {
			if rest, ok := strings.CutPrefix(name, prefix); ok && time.Since(o.time) >= s.faults[s.server].listLag {
				list = append(list, archive.Object{Name: rest, Bytes: int64(len(o.data)), Time: o.time})
			}
		}
		return nil
	})
	slices.SortFunc(list, func(a, b archive.Object) int { return strings.Compare(a.Name, b.Name) })
	return list, err
}

func (s simStore) List(ctx context.Context, dir string, visit func(archive.Object) error) error {
	return s.ListAfter(ctx, dir, "", visit)
}

func (s simStore) ListAfter(ctx context.Context, dir, after string, visit func(archive.Object) error) error {
	list, err := s.below(ctx, dir)
	for _, o := range list {
		if err == nil && o.Name > after && !strings.Contains(o.Name, "/") {
			err = visit(o)
		}
	}
	return err
}

func (s simStore) Dirs(ctx context.Context, dir string) (dirs []string, err error) {
	list, err := s.below(ctx, dir)
	for _, o := range list {
		if name, _, ok := strings.Cut(o.Name, "/"); ok {
			dirs = append(dirs, name)
		}
	}
	return slices.Compact(dirs), err
}
