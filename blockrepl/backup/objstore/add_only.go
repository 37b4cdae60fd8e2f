package objstore

import (
	"context"
	"errors"
	"fmt"
)

// Comes from: all code that deletes an object. Does: lets backups go on with keys that may not delete, and marks the
// refusals that the operator must hear of. Goes to: the store.

// ErrUndeletable means that the store has refused to delete backups.
var ErrUndeletable = errors.New("the store refuses to delete backups")

// DeleteBackup deletes an object that belongs to a backup. A refusal matches ErrUndeletable.
func DeleteBackup(ctx context.Context, s Store, name string) error {
	err := s.Delete(ctx, name)
	if IsRefusal(err) {
		return fmt.Errorf("%w: %w", ErrUndeletable, err)
	}
	return err
}

// DeleteLeftovers deletes objects of one directory that only take space. It stops without an error at the first
// refusal, because the keys may be allowed only to add objects. A Pruner deletes the leftovers then.
func DeleteLeftovers(ctx context.Context, s Store, dir string, names ...string) error {
	for _, name := range names {
		err := s.Delete(ctx, Join(dir, name))
		if IsRefusal(err) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// ErrReadOnly is the refusal of a store that is only read.
var ErrReadOnly = refusal{errors.New("the archive is open for reading only")}

// ReadOnly is a Store that refuses every change.
type ReadOnly struct{ Store }

func (ReadOnly) Put(context.Context, string, []byte, bool) error { return ErrReadOnly }

func (ReadOnly) Swap(context.Context, string, []byte, string) (string, error) { return "", ErrReadOnly }

func (ReadOnly) Delete(context.Context, string) error { return ErrReadOnly }
