package archive

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a command with --as-of. Does: shows a bucket with versions as it was at an earlier time, before somebody
// deleted or overwrote its objects. Goes to: all code that reads an archive, which needs to know nothing of versions.

// AsOf returns a read-only Store that shows s as it was at a time, by the store's clock. It needs the key k for
// stores that forget the times of versions.
func AsOf(s objstore.Store, k Key, at time.Time) (objstore.Store, error) {
	versioned, ok := objstore.WithoutRetries(s).(objstore.Versioned)
	if !ok {
		return nil, fmt.Errorf("%s keeps no earlier versions of its objects; only a bucket with versioning can be read as of an earlier time", s)
	}
	return objstore.WithRetries(&pastStore{ReadOnly: objstore.ReadOnly{Store: versioned}, versioned: versioned, key: k, at: at}, objstore.CallPatience, nil), nil
}

// pastListingsMax bounds the listings that a pastStore keeps. A restore of one volume reads about ten directories.
const pastListingsMax = 32

// pastStore is a bucket as it was at one time. It remembers the versions that its listings have shown, because
// otherwise each read needs a listing of its own to find the version.
type pastStore struct {
	objstore.ReadOnly
	versioned objstore.Versioned
	key       Key
	at        time.Time

	mu       sync.Mutex    // guards listings, whose elements never change
	listings []pastListing // the most recently used last
}

// pastListing holds the version that each object of a directory had at the time. Subdirectories are included.
type pastListing struct {
	dir      string
	versions map[string]objstore.Version
}

func (p *pastStore) String() string {
	return fmt.Sprintf("%s as of %s", p.versioned, p.at.UTC().Format(time.RFC3339Nano))
}

// versionsAt returns the versions that the objects with this prefix had at the time. It omits deleted objects.
func (p *pastStore) versionsAt(ctx context.Context, dir, prefix string) (map[string]objstore.Version, error) {
	found := map[string]objstore.Version{}
	var later []objstore.Version
	outdated := map[taggedName]bool{} // for Ceph, which lists the newest version first
	err := p.versioned.ListVersions(ctx, dir, prefix, func(v objstore.Version) error {
		if _, ok := found[v.Name]; ok {
			outdated[taggedName{v.Name, v.Tag}] = true
		}
		if known, ok := found[v.Name]; !v.Time.After(p.at) && (!ok || v.IsLater(&known)) {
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
	maps.DeleteFunc(found, func(_ string, v objstore.Version) bool { return v.Deleted })
	return found, err
}

// remembered returns an earlier listing of dir, or nil.
func (p *pastStore) remembered(dir string) map[string]objstore.Version {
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

func (p *pastStore) listing(ctx context.Context, dir string) (map[string]objstore.Version, error) {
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

func (p *pastStore) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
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
func (p *pastStore) find(ctx context.Context, name string) (_ objstore.Store, err error) {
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
		return nil, fmt.Errorf("read %s: %w", name, objstore.ErrMissing)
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
