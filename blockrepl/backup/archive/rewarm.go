package archive

import (
	"context"
	"errors"
	"path"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// Comes from: a server that reads a volume's manifest or description in order to replace it. Does: stores the object
// again if a lifecycle rule has moved it to cold storage, as happens when a volume is idle. Goes to: the store.
//
// A server that has never read the object gets ErrCold, and rebuilds the object (cold_manifest.go).

// storeClockSlack is how far the store's clock may be ahead, before a server takes its own write for a later one.
const storeClockSlack = 2 * time.Second

// LastSeen is the version of an object that a server has last read or written. The zero LastSeen knows none.
type LastSeen struct {
	object []byte
	tag    string
	at     time.Time
}

// load is like Store.Load, but first stores the last seen version again if that version is in cold storage.
func (l *LastSeen) load(ctx context.Context, s objstore.Store, name string, bytesMax int) (object []byte, tag string, err error) {
	object, tag, err = s.Load(ctx, name, bytesMax)
	if errors.Is(err, objstore.ErrCold) && l.object != nil && l.isStored(ctx, s, name) {
		if _, err := s.Swap(ctx, name, l.object, l.tag); err != nil && !errors.Is(err, objstore.ErrExists) {
			return nil, "", err
		}
		object, tag, err = s.Load(ctx, name, bytesMax)
	}
	if err == nil {
		*l = LastSeen{object, tag, time.Now()}
	}
	return object, tag, err
}

// isStored reports whether the store's listing shows that nobody has replaced the object since it was last seen. Swap
// alone does not ensure that, because some stores ignore its condition.
func (l *LastSeen) isStored(ctx context.Context, s objstore.Store, name string) (same bool) {
	base := path.Base(name)
	_ = s.List(ctx, path.Dir(name), base[:len(base)-1], func(o objstore.Object) error { // after an error the object stays cold
		if o.Name < base {
			return nil
		}
		same = o.Name == base && o.Bytes == int64(len(l.object)) && !o.Time.After(l.at.Add(storeClockSlack))
		return objstore.ErrEnough
	})
	return same
}
