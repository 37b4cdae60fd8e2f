package archive

import (
	"context"
	"errors"
)

// Comes from: a server that reads a volume's manifest or description in order to replace it. Does: stores the object
// again if a lifecycle rule has moved it to cold storage, as happens when a volume is idle. Goes to: the store.
//
// A server that has never read the object leaves it alone and reports ErrCold. A rebuilt object would lack the volume's
// earlier names and timelines for good, whereas thawing loses nothing.

// LastSeen is the version of an object that a server has last read or written. The zero LastSeen knows none.
type LastSeen struct {
	object []byte
	tag    string
}

// load is like Store.Load, but first stores the last seen version again if that version is in cold storage.
func (l *LastSeen) load(ctx context.Context, s Store, name string, bytesMax int) (object []byte, tag string, err error) {
	object, tag, err = s.Load(ctx, name, bytesMax)
	if errors.Is(err, ErrCold) && l.object != nil {
		if _, err := s.Swap(ctx, name, l.object, l.tag); err != nil && !errors.Is(err, ErrExists) {
			return nil, "", err
		}
		object, tag, err = s.Load(ctx, name, bytesMax)
	}
	if err == nil {
		*l = LastSeen{object, tag}
	}
	return object, tag, err
}
