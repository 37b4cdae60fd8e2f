package resync

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/store/changes"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: copying.go. Does: copies only the blocks that the master's record of changes names, if this image is
// known to be an earlier state of the master's. After any copy it takes that record over. Goes to: copying.go.
//
// The record of changes names every block that has changed between the known state and the base S0 (Task.Base). The
// journal records above S0 are replayed anyway. The known state stays valid while the copy is interrupted, and under
// another master, because the copy writes only blocks that every later record of changes names too.
//
// Whenever this shortcut is in doubt, the copy fails with changes.ErrUnknown. The state machine then durably forgets
// the known state, and requests a comparison of the whole image.

// ChangeQuery asks the master of an epoch which blocks within the bytes [Lo, Hi) have changed, according to its record
// of changes.
type ChangeQuery struct {
	Epoch record.Epoch `json:"epoch"`
	// The answer must cover the journal records after Since, up to Through at least. With Oldest, the master replaces
	// Since by the lowest record number from which it knows all changes.
	Since   record.Seq `json:"since"`
	Oldest  bool       `json:"oldest,omitempty"`
	Through record.Seq `json:"through"`
	// Shared, unless it is zero, is a journal record that the caller believes to be in the master's history too.
	Shared record.Pos `json:"shared,omitzero"`
	Lo     int64      `json:"lo"`
	Hi     int64      `json:"hi"`
}

// ChangePage lists the changed blocks below the offset Hi, in answer to a ChangeQuery. Hi may be lower than the
// query's, and the caller then asks again from there.
type ChangePage struct {
	Unknown string     `json:"unknown,omitempty"` // why the master cannot tell what has changed; the other fields are then zero
	Since   record.Seq `json:"since"`
	Hi      int64      `json:"hi"`
	Entries []byte     `json:"entries,omitempty"` // see changes.Pack
}

// PageOf answers a query from the master's record of changed blocks.
func PageOf(r *changes.Record, q ChangeQuery) ChangePage {
	if q.Oldest {
		q.Since = r.Origin()
	}
	view, err := r.Since(q.Since)
	if err != nil {
		return ChangePage{Unknown: err.Error()}
	}
	defer view.Close()
	if view.Through() < q.Through {
		return ChangePage{Unknown: fmt.Sprintf("the master's record of changed blocks ends at record number %d, before %d", view.Through(), q.Through)}
	}
	var list []changes.Entry
	for e, err := range view.Entries(q.Lo, q.Hi) {
		if err != nil {
			return ChangePage{Unknown: err.Error()}
		}
		if len(list) == pageEntries {
			q.Hi = e.Lo
			break
		}
		list = append(list, e)
	}
	return ChangePage{Since: q.Since, Hi: q.Hi, Entries: changes.Pack(list)}
}

// doubt returns an error that wraps changes.ErrUnknown, which makes the resync start again and compare the whole image.
func doubt(format string, args ...any) error { return &doubtError{fmt.Sprintf(format, args...)} }

type doubtError struct{ why string }

func (e *doubtError) Error() string { return e.why }
func (e *doubtError) Unwrap() error { return changes.ErrUnknown }

// changeQuery returns the query for the blocks of x that have changed since this image's last known state. Without a
// known state, it asks for all changes that the master knows.
func (c *copying) changeQuery(x record.Extent) ChangeQuery {
	q := ChangeQuery{Epoch: c.task.Epoch, Oldest: true, Through: c.task.Base, Lo: x.Lo, Hi: x.Hi}
	if known := c.task.Known; known != nil {
		q.Oldest = false
		q.Since = known.Seq
		q.Shared = known.Last
	}
	return q
}

// askChanges asks the master for a page of changed blocks, and returns it with its validated entries. It retries until
// the master answers or the resync is canceled.
func (c *copying) askChanges(ctx context.Context, q ChangeQuery) (page ChangePage, list []changes.Entry, err error) {
	for {
		if page, err = c.task.AskChanges(ctx, q); err == nil {
			break
		}
		if !clock.Sleep(ctx, changesPause) {
			return page, nil, ctx.Err()
		}
	}
	if page.Unknown != "" {
		return page, nil, doubt("the master cannot say what has changed: %s", page.Unknown)
	}
	list, err = changes.Unpack(nil, page.Entries)
	valid := err == nil && q.Lo < page.Hi && page.Hi <= q.Hi && (q.Oldest || page.Since == q.Since)
	for from, i := q.Lo, 0; valid && i < len(list); i++ {
		valid = from <= list[i].Lo && list[i].Lo < page.Hi && list[i].Hi < page.Hi+changes.BlockBytes
		from = list[i].Hi
	}
	if !valid {
		return page, nil, doubt("the master's list of the changes from byte %d on is malformed", q.Lo)
	}
	return page, list, nil
}

// checkKnownState checks that the resync may safely skip the blocks which the master does not list as changed.
func (c *copying) checkKnownState(ctx context.Context) error {
	if _, _, err := c.askChanges(ctx, c.changeQuery(record.Extent{Hi: changes.BlockBytes})); err != nil {
		return err
	}
	if c.task.Known.Reopened {
		if err := c.checkNotSwapped(ctx); err != nil {
			return err
		}
	}
	if err := c.v.Rely(); err != nil {
		return doubt("%v", err)
	}
	return nil
}

// checkNotSwapped checks that the image was not swapped while the server was down in the middle of a resync: every block that
// looks different must be one that the master lists as changed. The server could not check this at its start, because
// only the master knows which blocks the resync may have overwritten.
func (c *copying) checkNotSwapped(ctx context.Context) error {
	suspects, err := c.suspects()
	if err != nil {
		return err
	}
	for _, off := range suspects {
		_, list, err := c.askChanges(ctx, c.changeQuery(record.Extent{Lo: off, Hi: off + changes.BlockBytes}))
		if err != nil {
			return err
		}
		if len(list) == 0 {
			return doubt("the image is not what it was at record number %d: its block at %d has other content", c.task.Known.Seq, off)
		}
	}
	return nil
}

// suspects returns the offsets of blocks that suggest a swapped image: sampled blocks whose hash differs from the saved
// one, and spot-checked blocks that fail their checksums.
func (c *copying) suspects() (offsets []int64, err error) {
	size := c.img.Size()
	p := make([]byte, changes.BlockBytes)
	for _, s := range c.task.Known.Image {
		if s.Len > int64(len(p)) || c.img.ReadUnchecked(p[:s.Len], s.Off) != nil || image.Hash(p[:s.Len]) != s.Sum {
			offsets = append(offsets, s.Off)
		}
	}
	for i := range int64(probes) {
		for x, err := range c.img.Data(record.Extent{Lo: size / probes * i &^ (changes.BlockBytes - 1), Hi: size}, changes.BlockBytes) {
			var found image.Findings
			if err == nil {
				found, err = c.img.Inspect(p[:x.Len()], x.Lo, false)
			}
			if err != nil {
				return nil, err
			}
			if found.Damage != nil {
				offsets = append(offsets, x.Lo)
			}
			break
		}
	}
	return offsets, nil
}

// copyChanged copies the blocks of x that the master lists as changed, one page of its list at a time.
func (c *copying) copyChanged(ctx context.Context, x record.Extent) error {
	for x.Len() > 0 {
		page, list, err := c.askChanges(ctx, c.changeQuery(x))
		if err != nil {
			return err
		}
		for _, p := range plansOf(record.Extent{Lo: x.Lo, Hi: page.Hi}, list) {
			if len(p.skipped) == 0 && p.Len() >= longChange {
				err = c.copyData(ctx, p.Extent)
			} else {
				c.hasDefects = true // ask only the master, because without a hole query it is unknown whether it has defects here
				err = c.carryOut(ctx, p)
			}
			if err != nil {
				return err
			}
		}
		x.Lo = page.Hi
	}
	return nil
}

// plansOf divides x into plans that copy only the changed extents in entries. Each long extent gets a plan of its own,
// because it may be a trim of terabytes, for which the master's map of holes is cheaper.
func plansOf(x record.Extent, entries []changes.Entry) (plans []plan) {
	var changed []record.Extent
	for _, e := range entries {
		if last := len(changed) - 1; last >= 0 && changed[last].Hi == e.Lo {
			changed[last].Hi = min(e.Hi, x.Hi)
		} else {
			changed = append(changed, record.Extent{Lo: e.Lo, Hi: min(e.Hi, x.Hi)})
		}
	}
	short := plan{Extent: record.Extent{Lo: x.Lo, Hi: x.Lo}}
	endShort := func(at int64) {
		short.skipTo(at)
		if short.Len() > 0 {
			plans = append(plans, short)
		}
	}
	for _, e := range changed {
		if e.Len() < longChange {
			short.skipTo(e.Lo)
			short.Hi = e.Hi
			continue
		}
		endShort(e.Lo)
		plans = append(plans, plan{Extent: e})
		short = plan{Extent: record.Extent{Lo: e.Hi, Hi: e.Hi}}
	}
	endShort(x.Hi)
	return plans
}

// inherit takes over the master's record of changed blocks after a resync, so that this copy can later tell a returning
// copy what has changed.
func (c *copying) inherit(ctx context.Context) error {
	if c.task.Record == nil {
		return nil
	}
	err := c.takeRecord(ctx)
	if err != nil && ctx.Err() == nil { // the image is still correct, so start an empty record of changes instead of failing
		return c.task.Record.Restart(c.task.Base)
	}
	return err
}

func (c *copying) takeRecord(ctx context.Context) error {
	q := c.changeQuery(record.Extent{Hi: record.MaxSize})
	page, list, err := c.askChanges(ctx, q)
	if err != nil {
		return err
	}
	if page.Since > c.task.Base {
		return errors.New("the master's record of changed blocks does not reach back far enough to say which blocks this server lacks")
	}
	q.Oldest = false
	q.Since = page.Since
	entries := func(yield func(changes.Entry, error) bool) {
		for {
			for _, e := range list {
				if !yield(e, nil) {
					return
				}
			}
			q.Lo = page.Hi
			if q.Lo == q.Hi {
				return
			}
			if page, list, err = c.askChanges(ctx, q); err != nil {
				yield(changes.Entry{}, err)
				return
			}
		}
	}
	return c.task.Record.Inherit(ctx, changes.Inheritance{Entries: entries, Since: q.Since, Through: c.task.Base, Continues: c.task.Known != nil})
}
