package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: all code that deletes an object. Does: lets backups go on with keys that may not delete, and marks the
// refusals that the operator must hear of. Goes to: the store.

// ErrUndeletable means that the store has refused to delete backups.
var ErrUndeletable = errors.New("the store refuses to delete backups")

// deleteBackup deletes an object that belongs to a backup. A refusal matches ErrUndeletable.
func deleteBackup(ctx context.Context, s Store, name string) error {
	err := s.Delete(ctx, name)
	if IsRefusal(err) {
		return fmt.Errorf("%w: %w", ErrUndeletable, err)
	}
	return err
}

// deleteLeftovers deletes objects of one directory that only take space. It stops without an error at the first
// refusal, because the keys may be allowed only to add objects. A Pruner deletes the leftovers then.
func deleteLeftovers(ctx context.Context, s Store, dir string, names ...string) error {
	for _, name := range names {
		err := s.Delete(ctx, join(dir, name))
		if IsRefusal(err) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// TryDeleting returns ErrUndeletable if the keys may not delete the volume's bases. It deletes a name that no object
// has.
func (a *Archive) TryDeleting(ctx context.Context) error {
	return deleteBackup(ctx, a.Store, join(a.dir(basesDir), "none"))
}

// putNote stores an object whose name and time are all that it says. If once is set, an existing note keeps its time.
func (a *Archive) putNote(ctx context.Context, dir, name string, once bool) error {
	name = join(a.dir(dir), name)
	err := a.Store.Put(ctx, name, a.Key.seal(kindLock, name, record.CodecNone, []byte("{}"), 2), once)
	if errors.Is(err, ErrExists) {
		return nil
	}
	return err
}

// listObjects lists a directory.
func listObjects(ctx context.Context, s Store, dir string) (list []Object, err error) {
	err = s.List(ctx, dir, "", func(o Object) error {
		list = append(list, o)
		return nil
	})
	return list, err
}

// heartbeatsKept is the number of a server's heartbeats, and of its lists of entries, that readers may still need.
const heartbeatsKept = 2

// splitHeartbeats separates the objects of heartbeatsDir that readers may still need from those that newer objects have
// replaced. The replaced ones pile up if the servers may not delete.
func splitHeartbeats(all []Object) (current, replaced []Object) {
	newestFirst := func(a, b Object) int { return cmp.Or(b.Time.Compare(a.Time), cmp.Compare(b.Name, a.Name)) }
	seen := map[string]int{}
	for _, o := range slices.SortedFunc(slices.Values(all), newestFirst) {
		series, _, _ := strings.Cut(o.Name, ".")
		if isList(o.Name) {
			series += listMark
		}
		seen[series]++
		if seen[series] <= heartbeatsKept {
			current = append(current, o)
		} else {
			replaced = append(replaced, o)
		}
	}
	return current, replaced
}

// listHeartbeats returns the newest heartbeats of each server.
func listHeartbeats(ctx context.Context, s Store) ([]Object, error) {
	all, err := listObjects(ctx, s, heartbeatsDir)
	current, _ := splitHeartbeats(all)
	return slices.DeleteFunc(current, func(o Object) bool { return !isHeartbeat(o.Name) }), err
}

// errReadOnly is the refusal of a store that is only read.
var errReadOnly = refusal{errors.New("the archive is open for reading only")}

// readOnly is a Store that refuses every change.
type readOnly struct{ Store }

func (readOnly) Put(context.Context, string, []byte, bool) error { return errReadOnly }

func (readOnly) Swap(context.Context, string, []byte, string) (string, error) { return "", errReadOnly }

func (readOnly) Delete(context.Context, string) error { return errReadOnly }
