package archivetest

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/core/order"
)

// LockingStore is a Store with versions and object lock. It implements objstore.Versioned and objstore.Lockable.
type LockingStore struct{ Store }

// Locking is like At, but makes the bucket keep versions from now on.
func (b *Bucket) Locking(server int) LockingStore {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.versions == nil {
		b.versions = map[string][]Object{}
		b.retained = map[string]objstore.ObjectLock{}
	}
	return LockingStore{b.At(server)}
}

// store stores an object, or deletes it if data is nil. The caller holds the bucket's lock.
func (s Store) store(name string, data []byte) {
	o := Object{data: data, time: time.Now()}
	if s.versions != nil {
		s.lastID++
		o.id = strconv.Itoa(s.lastID)
		s.versions[name] = append(s.versions[name], o)
	}
	if data == nil {
		delete(s.Objects, name)
		return
	}
	s.Objects[name] = o
	if s.retention.Covers(name) && !s.NoLock {
		s.retained[o.id] = objstore.ObjectLock{Mode: s.retention.Mode, Until: s.retention.Until(o.time)}
	}
}

// Robbed returns a copy of the bucket as a thief with all permissions would leave it: every version without retention
// is gone, and every object is overwritten or deleted a moment from now.
func (b *Bucket) Robbed() LockingStore {
	b.mu.Lock()
	defer b.mu.Unlock()
	robbed := &Bucket{Versioned: true, Rand: rand.New(rand.NewPCG(0, 0)), Objects: map[string]Object{}, Logf: func(string, ...any) {}}
	s := robbed.Locking(OtherKeys)
	now := time.Now()
	for i, name := range slices.Sorted(maps.Keys(b.versions)) {
		last := Object{time: now.Add(time.Millisecond), id: "thief"}
		if i%2 == 0 {
			last.data = []byte("pay")
			robbed.Objects[name] = last
		}
		locked := slices.DeleteFunc(slices.Clone(b.versions[name]), func(o Object) bool { return o.data != nil && !b.retained[o.id].Until.After(now) })
		robbed.versions[name] = append(locked, last)
	}
	return s
}

// ListVersions implements objstore.Versioned.
func (s LockingStore) ListVersions(ctx context.Context, dir, prefix string, visit func(objstore.Version) error) error {
	var list []objstore.Version
	err := s.call(ctx, "", func() error {
		for name, versions := range s.versions {
			rest, inDir := strings.CutPrefix(name, dir+"/")
			if !inDir || !strings.HasPrefix(rest, prefix) {
				continue
			}
			if subdir, _, nested := strings.Cut(rest, "/"); nested {
				list = append(list, objstore.Version{Object: objstore.Object{Name: subdir + "/"}})
				continue
			}
			for i, o := range slices.Backward(versions) {
				object := objstore.Object{Name: rest, Bytes: int64(len(o.data)), Time: o.time}
				list = append(list, objstore.Version{Object: object, ID: o.id, Deleted: o.data == nil, Latest: i == len(versions)-1})
			}
		}
		return nil
	})
	for _, v := range list {
		if err == nil {
			err = visit(v)
		}
	}
	return err
}

// AtVersion implements objstore.Versioned.
func (s LockingStore) AtVersion(id string) objstore.Store {
	s.version = id
	return s.Store
}

// find returns the version of an object that s reads. The caller holds the bucket's lock.
func (s Store) find(name string) Object {
	if s.version == "" {
		return s.Objects[name]
	}
	for _, o := range s.versions[name] {
		if o.id == s.version {
			return o
		}
	}
	return Object{}
}

// WithRetention implements objstore.Lockable.
func (s LockingStore) WithRetention(r objstore.Retention) objstore.Store {
	s.retention = r
	return s
}

// CheckLock implements objstore.Lockable.
func (s LockingStore) CheckLock(ctx context.Context) error {
	return s.call(ctx, "", func() error {
		if s.NoLock {
			return fmt.Errorf("%w: %w", objstore.ErrNoLock, fs.ErrPermission)
		}
		return nil
	})
}

// Retain implements objstore.Lockable.
func (s LockingStore) Retain(ctx context.Context, name string, want objstore.ObjectLock) (mode objstore.LockMode, err error) {
	err = s.call(ctx, "", func() error {
		o, ok := s.Objects[name]
		if !ok {
			return objstore.ErrMissing
		}
		has := s.retained[o.id]
		if !has.Until.After(time.Now()) { // a lock keeps its mode for as long as it lasts
			has.Mode = want.Mode
		}
		has.Until = order.Later(want.Until, has.Until)
		s.retained[o.id] = has
		mode = has.Mode
		return nil
	})
	return mode, err
}

// LockOf implements objstore.Lockable.
func (s LockingStore) LockOf(ctx context.Context, name string) (has objstore.ObjectLock, err error) {
	err = s.call(ctx, "", func() error {
		o, ok := s.Objects[name]
		if !ok {
			return objstore.ErrMissing
		}
		has = s.retained[o.id]
		return nil
	})
	return has, err
}
