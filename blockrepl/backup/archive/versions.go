package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a command with --as-of. Does: shows a bucket with versions as it was at an earlier time, before somebody
// deleted or overwrote its objects. Goes to: all code that reads an archive, which needs to know nothing of versions.

// Version is one version of an object, or the marker that a deletion has left.
type Version struct {
	Object
	ID      string
	Deleted bool   // it is a delete marker
	Latest  bool   // no later version of the object exists
	tag     string // the store's tag for the content, if the listing has it
}

// Versioned is a Store that can show the replaced and deleted versions of its objects.
type Versioned interface {
	Store
	// ListVersions calls visit for each version of the objects directly in dir whose names begin with prefix. It also
	// visits each subdirectory, whose name ends with a slash. Versions of one object with the same Time come newest
	// first; otherwise the order is unspecified, and a version may be visited twice.
	ListVersions(ctx context.Context, dir, prefix string, visit func(Version) error) error
	// AtVersion returns a Store whose Get, GetRange and Load read the version with this ID.
	AtVersion(id string) Store
}

// withoutRetries returns the store to which WithRetries has added retries, or s itself.
func withoutRetries(s Store) Store {
	if p, ok := s.(*retrying); ok {
		return p.Store
	}
	return s
}

// isLater reports whether v was stored after other, another version of the same object.
func (v *Version) isLater(other *Version) bool {
	return v.Time.After(other.Time) || v.Time.Equal(other.Time) && v.Latest
}

// AsOf returns a read-only Store that shows s as it was at a time, by the store's clock. It needs the key k for
// stores that forget the times of versions.
func AsOf(s Store, k Key, at time.Time) (Store, error) {
	versioned, ok := withoutRetries(s).(Versioned)
	if !ok {
		return nil, fmt.Errorf("%s keeps no earlier versions of its objects; only a bucket with versioning can be read as of an earlier time", s)
	}
	return WithRetries(&pastStore{readOnly: readOnly{versioned}, versioned: versioned, key: k, at: at}, callPatience, nil), nil
}

// pastListingsMax bounds the listings that a pastStore keeps. A restore of one volume reads about ten directories.
const pastListingsMax = 32

// pastStore is a bucket as it was at one time. It remembers the versions that its listings have shown, because
// otherwise each read needs a listing of its own to find the version.
type pastStore struct {
	readOnly
	versioned Versioned
	key       Key
	at        time.Time

	mu       sync.Mutex    // guards listings, whose elements never change
	listings []pastListing // the most recently used last
}

// pastListing holds the version that each object of a directory had at the time. Subdirectories are included.
type pastListing struct {
	dir      string
	versions map[string]Version
}

func (p *pastStore) String() string {
	return fmt.Sprintf("%s as of %s", p.versioned, p.at.UTC().Format(time.RFC3339Nano))
}

// versionsAt returns the versions that the objects with this prefix had at the time. It omits deleted objects.
func (p *pastStore) versionsAt(ctx context.Context, dir, prefix string) (map[string]Version, error) {
	found := map[string]Version{}
	var later []Version
	outdated := map[taggedName]bool{} // for Ceph, which lists the newest version first
	err := p.versioned.ListVersions(ctx, dir, prefix, func(v Version) error {
		if _, ok := found[v.Name]; ok {
			outdated[taggedName{v.Name, v.tag}] = true
		}
		if known, ok := found[v.Name]; !v.Time.After(p.at) && (!ok || v.isLater(&known)) {
			found[v.Name] = v
		}
		if v.Time.After(p.at) {
			later = append(later, v)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	err = p.addRedated(ctx, dir, prefix, found, later, outdated)
	maps.DeleteFunc(found, func(_ string, v Version) bool { return v.Deleted })
	return found, err
}

// remembered returns an earlier listing of dir, or nil.
func (p *pastStore) remembered(dir string) map[string]Version {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.IndexFunc(p.listings, func(l pastListing) bool { return l.dir == dir })
	if i < 0 {
		return nil
	}
	listing := p.listings[i]
	p.listings = append(slices.Delete(p.listings, i, i+1), listing)
	return listing.versions
}

func (p *pastStore) listing(ctx context.Context, dir string) (map[string]Version, error) {
	if versions := p.remembered(dir); versions != nil {
		return versions, nil
	}
	versions, err := p.versionsAt(ctx, dir, "")
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.listings) == pastListingsMax {
		p.listings = slices.Delete(p.listings, 0, 1)
	}
	p.listings = append(p.listings, pastListing{dir, versions})
	return versions, nil
}

func (p *pastStore) List(ctx context.Context, dir, after string, visit func(Object) error) error {
	versions, err := p.listing(ctx, dir)
	for _, name := range slices.Sorted(maps.Keys(versions)) {
		if err == nil && name > after && !strings.HasSuffix(name, "/") {
			err = visit(versions[name].Object)
		}
	}
	return err
}

// Dirs implements Store. A listing does not say when a directory appeared. So Dirs returns only the directories of
// volumes, which readers skip if they are empty, and omits all others, which readers would report as damage.
func (p *pastStore) Dirs(ctx context.Context, dir string) (list []string, err error) {
	versions, err := p.listing(ctx, dir)
	for _, entry := range slices.Sorted(maps.Keys(versions)) {
		name, isDir := strings.CutSuffix(entry, "/")
		if isDir && new(record.VolumeID).UnmarshalText([]byte(name)) == nil {
			list = append(list, name)
		}
	}
	return list, err
}

// find returns the Store that reads the version which an object had at the time.
func (p *pastStore) find(ctx context.Context, name string) (_ Store, err error) {
	dir := path.Dir(name)
	base := path.Base(name)
	versions := p.remembered(dir)
	if versions == nil {
		versions, err = p.versionsAt(ctx, dir, base)
	}
	if err != nil {
		return nil, err
	}
	v, ok := versions[base]
	if !ok {
		return nil, fmt.Errorf("read %s: %w", name, ErrMissing)
	}
	return p.versioned.AtVersion(v.ID), nil
}

func (p *pastStore) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	b, _, err := p.Load(ctx, name, bytesMax)
	return b, err
}

func (p *pastStore) Load(ctx context.Context, name string, bytesMax int) ([]byte, string, error) {
	s, err := p.find(ctx, name)
	if err != nil {
		return nil, "", err
	}
	return s.Load(ctx, name, bytesMax)
}

func (p *pastStore) GetRange(ctx context.Context, name string, off int64, n int) ([]byte, error) {
	s, err := p.find(ctx, name)
	if err != nil {
		return nil, err
	}
	return s.GetRange(ctx, name, off, n)
}

// historyMax bounds the versions that histories reads from one directory.
const historyMax = 200_000

// histories returns the versions of the objects with this prefix, by name and oldest first. It may omit the objects
// after the first historyMax versions.
func histories(ctx context.Context, s Versioned, dir, prefix string) (map[string][]Version, error) {
	all := map[string][]Version{}
	count := 0
	err := s.ListVersions(ctx, dir, prefix, func(v Version) error {
		count++
		if count > historyMax {
			return errEnough
		}
		all[v.Name] = append(all[v.Name], v)
		return nil
	})
	if err != nil && !errors.Is(err, errEnough) {
		return nil, err
	}
	for name, list := range all {
		slices.Reverse(list)
		slices.SortStableFunc(list, func(a, b Version) int { return a.Time.Compare(b.Time) })
		list = slices.CompactFunc(list, func(a, b Version) bool { return a.ID == b.ID })
		if i := slices.IndexFunc(list, func(v Version) bool { return v.Latest }); i >= 0 {
			latest := list[i]
			list = append(slices.Delete(list, i, i+1), latest)
		}
		all[name] = list
	}
	return all, nil
}
