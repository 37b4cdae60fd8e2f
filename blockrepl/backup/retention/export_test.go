package retention

import (
	"cmp"
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The tests that use modeltest cannot be in this package, which it links. This file lends them its internals.

const (
	AllRetained = allRetained
	CatalogFor  = catalogFor
)

var (
	JudgePins         = judgePins
	NewDescribedNeeds = newDescribedNeeds
	RetainedName      = retainedName
	ReaderPins        = readerPins
	NeedsIn           = needsIn
)

func (k Keep) Spare(old, kept, own []archive.BaseName) (_, _, _ []archive.BaseName) {
	return k.spare(old, kept, own)
}

func (n *Need) Reader() archive.Reader { return n.reader }

func (p *Pruner) Archive(id record.VolumeID) *archive.Archive { return p.archive(id) }

func (p *Pruner) SetNeeds(to *describedNeeds) { p.needs = to }

func (p *Pruner) PruneBackups(ctx context.Context, a *archive.Archive, r *Pruned) error {
	return p.pruneBackups(ctx, a, r)
}

func (n *describedNeeds) Catalog() *inventory.Catalog { return n.catalog }

func (n *describedNeeds) Of(ctx context.Context, a *archive.Archive) ([]Need, error) {
	return n.of(ctx, a)
}

func (p *pinned) Add() []string { return p.add }

func (p *pinned) Drop() []string { return p.drop }

func (p *pinned) Snapshots() []archive.Snapshot { return p.snapshots }

// DeleteRecordsUpTo deletes what a pruning would if no base needed a record up to low.
func DeleteRecordsUpTo(ctx context.Context, a *archive.Archive, low record.Seq) error {
	list, err := recordsUpTo(ctx, a, low)
	return cmp.Or(err, new(Usage).delete(ctx, list, a.Store.Delete))
}

// Begun returns p as Prune prepares it.
func Begun(p *Pruner) *Pruner {
	p.needs = newDescribedNeeds()
	return p
}
