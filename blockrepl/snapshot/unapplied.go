package snapshot

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a volume whose image may have been changed from outside. Does: finds the snapshots that are only in the
// journal so far, because the applier would take them of the changed image. Goes to: the volume.

// WillTake reports whether a record after applied will take a snapshot. It returns true if the journal cannot tell.
func (p *Store) WillTake(applied record.Seq) bool {
	p.mu.Lock()
	passed := p.snapshots.Passed
	p.mu.Unlock()
	seq, err := FirstTaking(p.o.Records(), max(applied, passed))
	return err != nil || seq != 0
}

// FirstTaking returns the first record above the number after that takes a snapshot, or 0.
func FirstTaking(log *journal.Log, after record.Seq) (record.Seq, error) {
	from, to := max(after+1, log.First()), log.Last().Seq
	if from > to {
		return 0, nil
	}
	var marks []record.Seq
	err := log.Headers(from, to, func(h *record.Header) error {
		if h.Kind == record.KindMark {
			marks = append(marks, h.Seq)
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	for _, seq := range marks {
		rec, err := log.Get(seq)
		if err != nil {
			return 0, err
		}
		if b := writers.CommandOf(rec); b != nil && !b.Remove && !b.Done && b.Existing == "" {
			return seq, nil
		}
	}
	return 0, nil
}

// SkipUnapplied keeps the journal's records after applied from taking snapshots, also after a restart. Load does the same
// for a broken image, but only if the volume has had a snapshot before.
func (p *Store) SkipUnapplied(applied record.Seq) error {
	if !p.WillTake(applied) {
		return nil
	}
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	if err := p.makeLog(); err != nil {
		return err
	}
	last := p.o.Records().Last().Seq
	p.change(func() { p.snapshots.Passed = last })
	return p.storeAndTrim()
}

// SkipThrough begins a log of old contents, so that the volume's records through last take no snapshots.
func SkipThrough(log *journal.Log, last record.Seq) error {
	state := snapshots{Passed: last}
	w, err := log.Write(journal.Batch{Meta: []journal.MetaOp{{Key: MetaKey, Value: state.encode()}}, Urgent: true})
	if err != nil {
		return err
	}
	return w.Wait()
}
