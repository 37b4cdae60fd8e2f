package retention

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the pins of readers (archive/readers.go). Does: turns them into needs. Goes to: all that deletes backups.

// readerPins returns one Need for each reader of the volume, and the names of the pins that have lapsed.
func readerPins(ctx context.Context, a *archive.Archive, now time.Time) (needs []Need, lapsed []string, err error) {
	all, err := objstore.ListObjects(ctx, a.Store, a.Dir(objstore.PinsDir))
	if err != nil {
		return nil, nil, fmt.Errorf("list the pins of the readers: %w", err)
	}
	live, lapsed := archive.SplitReaderPins(all, now)
	slices.SortStableFunc(live, func(a, b objstore.Object) int { return b.Time.Compare(a.Time) })
	err = objstore.Prefetch(ctx, live, a.ReaderOf, func(o objstore.Object, r archive.Reader) error {
		n, _ := archive.ParseHex(strings.TrimSuffix(o.Name, archive.ReaderSuffix), 2)
		need := Need{Restoring: true, Name: r.Name, Number: record.Seq(n[0]), reader: r, lapses: o.Time.Add(archive.PinFor)}
		if !slices.ContainsFunc(needs, func(newer Need) bool { return newer.reader == r && newer.Number == need.Number }) {
			needs = append(needs, need)
		}
		return nil
	})
	return needs, lapsed, err
}

// maySweep reports whether the chunks and records that the kept bases do not use may be deleted. Call it after the
// other bases have been deleted. It also deletes the pins that have lapsed.
func maySweep(ctx context.Context, a *archive.Archive, l *archive.Lock, kept []archive.BaseName) (bool, error) {
	readers, lapsed, err := readerPins(ctx, a, l.Now())
	if err != nil {
		return false, err
	}
	stranded := slices.ContainsFunc(readers, func(n Need) bool { return n.readsOtherThan(kept) })
	return !stranded, objstore.DeleteLeftovers(ctx, a.Store, a.Dir(objstore.PinsDir), lapsed...)
}
