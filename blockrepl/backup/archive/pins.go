package archive

import (
	"context"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// ListedPin marks a snapshot that a pruner has seen in the description.
	ListedPin = "listed"
	// GonePin marks a snapshot that a pruner has found missing from the description.
	GonePin = "gone"
)

// PinName returns the name of a pin within its directory.
func PinName(number record.Seq, detail uint64, kind string) string {
	return Hex16(uint64(number)) + "-" + Hex16(detail) + "." + kind
}

// PutNote stores an object whose name and time are all that it says. If once is set, an existing note keeps its time.
func (a *Archive) PutNote(ctx context.Context, dir, name string, once bool) error {
	name = objstore.Join(a.Dir(dir), name)
	err := a.Store.Put(ctx, name, a.Key.seal(kindLock, name, record.CodecNone, []byte("{}"), 2), once)
	if errors.Is(err, objstore.ErrExists) {
		return nil
	}
	return err
}
