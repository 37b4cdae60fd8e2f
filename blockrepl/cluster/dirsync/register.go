package dirsync

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: every command that changes a setting. Does: agrees on the new value (rule N14). Goes to: commit.go.

// Register changes the settings of one kind, which must have directory.Ballots.
//
// It works as in CASPaxos. A command first has a majority promise a new ballot, and so learns the newest value. It then
// stores its value under that ballot, and fails if a higher ballot was promised meanwhile. So a value that only a
// minority has stored never displaces the value of a later command.
type Register[T any] struct {
	Directory *Directory
	Force     bool // do without a majority
	// Tell makes a change wait until the linked servers have it, so that the next command meets it at any server.
	Tell bool
	// Leaving, unless it is zero, is a server that the change locks out. It gets the change first, because this server
	// refuses its certificate afterwards, and its answer would be missing from the majority.
	Leaving record.ServerID
}

// Change replaces a setting by the value that derive makes of the newest metadata, and returns its version. Errors are
// those of derive, Promise and Store.
//
// It first calls derive with what this server knows, so that a refused command stores nothing. If derive may refuse,
// call Refresh or CatchUp before.
func (r Register[T]) Change(ctx context.Context, derive func(*directory.Metadata) (T, error)) (version uint64, err error) {
	return r.ChangeAll(ctx, func(t *directory.Metadata) ([]T, error) {
		value, err := derive(t)
		return []T{value}, err
	})
}

// Replace is like Change for a value that was derived beforehand. It refuses with ErrOvertaken if was is no longer the
// newest value.
func (r Register[T]) Replace(ctx context.Context, was, next T) (version uint64, err error) {
	kind := directory.KindOf[T]()
	return r.Change(ctx, func(t *directory.Metadata) (T, error) {
		if stored, _ := directory.Lookup[T](t, kind.Key(&next)); !kind.IsSame(stored, was) {
			return next, ErrOvertaken
		}
		return next, nil
	})
}

// ChangeAll is like Change for several settings, which each server of the majority stores in one step.
func (r Register[T]) ChangeAll(ctx context.Context, derive func(*directory.Metadata) ([]T, error)) (version uint64, err error) {
	values, err := derive(r.Directory.Metadata())
	if err != nil {
		return 0, err
	}
	round, err := r.Promise(ctx, values...)
	if err != nil {
		return 0, err
	}
	if values, err = derive(r.Directory.Metadata()); err != nil {
		return 0, err
	}
	return round.ballot.Number, round.Store(ctx, values...)
}

// Round is a ballot that a majority has promised, for a command that needs more steps than Change has.
type Round[T any] struct {
	register Register[T]
	ballot   directory.Ballot
	keys     []directory.Key
}

// Promise has a majority promise a new ballot for settings, of which only the keys matter. The metadata then has their
// newest values. Every error is a refusal.
func (r Register[T]) Promise(ctx context.Context, settings ...T) (*Round[T], error) {
	d := r.Directory
	kind := directory.KindOf[T]()
	var keys []directory.Key
	for i := range settings {
		keys = append(keys, kind.Key(&settings[i]))
	}
	for range ballotsMax {
		ballot := kind.NextBallot(d.Metadata(), d.opt.Rand(), settings...)
		err := d.commit(ctx, r.Force, nil, keys, kind.Promises(ballot, settings))
		if err != nil && !errors.Is(err, ErrOvertaken) {
			return nil, AsRefusal(err)
		}
		// A version that release 0.5.0 has stored may have no promise, and this server may have learned of it only now.
		if err == nil && kind.Outranks(d.Metadata(), ballot, settings...) {
			return &Round[T]{register: r, ballot: ballot, keys: keys}, nil
		}
	}
	return nil, ErrOvertaken
}

// Store stores values under the round's ballot. Errors are those of Commit. But if another command overtakes the values,
// the outcome is unknown, because that command may have built on them.
func (r *Round[T]) Store(ctx context.Context, values ...T) error {
	d := r.register.Directory
	entries, err := r.proposal(values)
	if err != nil {
		return err
	}
	err = r.register.commit(ctx, entries)
	if errors.Is(err, ErrOvertaken) || err != nil && ctx.Err() != nil {
		return fmt.Errorf("%w: %w", ErrStored, err)
	}
	if err == nil && r.register.Tell {
		d.Tell(ctx, d.View().Peers().Where(directory.Seen.Linked), entries...)
	}
	return err
}

// commit is like Commit, but counts the answer of the Leaving server.
func (r Register[T]) commit(ctx context.Context, entries []directory.Entry) error {
	d := r.Directory
	if r.Leaving.IsZero() {
		return d.Commit(ctx, r.Force, entries...)
	}
	agreed := len(d.StoreAt(ctx, []record.ServerID{r.Leaving}, entries...)) > 0
	err := d.Commit(ctx, r.Force, entries...)
	few, ok := errors.AsType[*directory.NoMajorityError](err)
	if !ok {
		return err
	}
	if agreed && few.Stored && few.Lacking() == 1 && slices.Contains(few.Missing, r.Leaving) {
		return d.checkOvertaken(entries)
	}
	few.Stored = true // the leaving server may have the entries even if its answer was lost, and would spread them
	return err
}

// Reserve is like Store for values that only prepare the command, so every error is a refusal. The kind's merge must
// rank them below the values that Store or Withdraw stores afterwards.
func (r *Round[T]) Reserve(ctx context.Context, values ...T) error {
	entries, err := r.proposal(values)
	if err != nil {
		return err
	}
	return AsRefusal(r.register.Directory.Commit(ctx, r.register.Force, entries...))
}

// Withdraw replaces what Reserve has stored, even without a majority, and even if ctx has ended.
func (r *Round[T]) Withdraw(ctx context.Context, values ...T) {
	forced := *r
	forced.register.Force = true
	_ = forced.Store(context.WithoutCancel(ctx), values...) // after an error the values still spread
}

// proposal returns the entries for values. It refuses a setting that the promise does not cover, such as one that
// another command has added since.
func (r *Round[T]) proposal(values []T) ([]directory.Entry, error) {
	kind := directory.KindOf[T]()
	if slices.ContainsFunc(values, func(value T) bool { return !slices.Contains(r.keys, kind.Key(&value)) }) {
		return nil, ErrOvertaken
	}
	return kind.Proposal(r.ballot, values), nil
}
