package retention

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
)

// Comes from: Retainer.Extend for a clone. Does: locks the objects of the origin from which the clone is restored. Goes
// to: the store.
//
// The clone's Retainer does this itself, because the origin may be removed, or its servers may be down. The notes lie
// with the origin's, so that all clones of a state pay for it once:
//
//	volumes/ORIGIN/retained/UNTIL.MODE.shared.BASE      that base is locked, and so are the records after it, if it has any
//	volumes/ORIGIN/retained/UNTIL.MODE.checked.NUMBER   the locks of the records that restore this state were read back
//
// If the origin's snapshot gets a base of its own, the origin locks that base, and the clone's next pass moves to it.

const sharedRetained = "shared."

func checkedNote(s *archive.SharedState) string { return "checked." + archive.Hex16(uint64(s.Number)) }

// needsOrigin reports whether a living state is restored from the origin's backup, given the clone's own bases.
func (l Living) needsOrigin(bases, ofSnapshots []storedBase) bool {
	return l.SameAs.Lasts() || len(bases) == 0 || slices.ContainsFunc(l.Snapshots, func(s archive.Snapshot) bool {
		return l.SameAs.Covers(s.Number) && !slices.ContainsFunc(ofSnapshots, func(b storedBase) bool { return b.BaseName == s.BaseName() })
	})
}

// extendOrigin locks the state that a's volume shares, if it needs one. It returns the weakest mode that it has found.
func (r *Retainer) extendOrigin(ctx context.Context, a *archive.Archive, living Living, now time.Time) (objstore.LockMode, error) {
	same := living.SameAs
	if same == nil || same.Wrong {
		return r.Mode, nil
	}
	if bases, ofSnapshots, err := storedBases(ctx, a); err != nil || !living.needsOrigin(bases, ofSnapshots) {
		return r.Mode, err
	}
	plan, err := restore.PlanShared(ctx, a, same.Origin)
	if err != nil {
		return r.Mode, err
	}
	if r.origin == nil {
		r.origin = &Retainer{Retention: r.Retention}
	}
	base, _ := archive.ParseBase(plan.BaseObject())
	has, err := r.origin.extendVolume(ctx, a.Sibling(same.Origin.Volume), Living{Base: &base, shared: &same.Origin}, now)
	r.Requests.Add(r.origin.Requests.Swap(0))
	return has.Mode, err
}

// extendShared extends what a restore of the shared state reads, except for the objects that the notes cover.
func (p *retentionPass) extendShared(ctx context.Context, bases, ofSnapshots []storedBase, noted map[string]time.Time) error {
	if p.redo {
		noted = nil
	}
	if _, ok := noted[checkedNote(p.living.shared)]; ok {
		p.checked = p.living.shared.Number
	}
	base := *p.living.Base
	note := sharedRetained + base.ObjectName()
	if _, ok := noted[note]; ok {
		return nil
	}
	if err := p.retain(ctx, []string{p.a.DescriptionName(), p.a.ManifestName()}); err != nil {
		return err
	}
	if err := p.extendUnnoted(ctx, bases, []storedBase{{BaseName: base}}, noted); err != nil {
		return err
	}
	listed := slices.DeleteFunc(slices.Concat(bases, ofSnapshots), func(b storedBase) bool { return b.BaseName != base })
	replaced, err := p.replacedChunks(ctx, slices.Concat(basesSince(bases, p.now.Add(-p.For)), listed))
	if err != nil {
		return err
	}
	needed := map[archive.Sum]bool{}
	if _, err := p.a.NewObjectsOf(ctx, base, needed); err != nil {
		return err
	}
	if err := p.markOverwritten(ctx, slices.DeleteFunc(replaced, func(sum archive.Sum) bool { return !needed[sum] })); err != nil {
		return err
	}
	if !base.OfSnapshot() {
		if err := p.extendRecords(ctx, base.From.Seq, sharedBases(noted)); err != nil {
			return err
		}
	}
	return p.putNote(ctx, note)
}

// sharedBases returns the bases whose later records clones have locked in this period.
func sharedBases(noted map[string]time.Time) (list []archive.BaseName) {
	for note := range noted {
		name, shared := strings.CutPrefix(note, sharedRetained)
		if base, ok := archive.ParseBase(name); shared && ok && !base.OfSnapshot() {
			list = append(list, base)
		}
	}
	return list
}
