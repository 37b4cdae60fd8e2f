package pointintime

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: moments.go. Does: applies rule H2. A fill is a bulk write such as a rollback or a restore, and the states
// in its middle are not consistent. So a record number in a fill is refused, and a time in a fill means the state
// before the fill. Goes to: the list of snapshots, and FindMoment.

// addState sets list.Moment to the volume's state after record seq. If that record lies in the middle of a fill (a bulk
// write such as a rollback), it describes the fill in list.Unfinished, and takes the state before the fill instead.
func (t *Service) addState(list *client.VolumeSnapshots, log *journal.Log, marks []snapshot.Snapshot, seq record.Seq) {
	fill, sure, err := writers.FillAt(seq, 0, func(seq record.Seq) (*record.Record, error) {
		if seq < log.First() {
			return nil, nil
		}
		return log.Get(seq)
	})
	s := t.v.Standby()
	switch {
	case err != nil: // the record was just trimmed, or is damaged, so another server must answer
		return
	case fill.Hides(seq):
		list.Unfinished = &client.Unfinished{After: uint64(fill.Began), Through: uint64(seq), Activity: fill.Kind.Activity()}
		// Leave list.Moment unset in two cases: the start of the fill (a bulk write) is unknown, or a standby writes
		// the fill. A standby offers only its snapshots.
		if fill.Unseen || fill.Kind == writers.FillStandby {
			return
		}
		seq = fill.Began
	// Leave list.Moment unset, because seq may lie in a fill (a bulk write such as a rollback) whose first record has
	// been trimmed.
	case fill.Unseen, !sure && s != nil && (s.IsStandby() || seq < s.Ended):
		return
	}
	list.Reached = uint64(seq)
	list.Moment = t.stateAfter(log, marks, seq)
}

// isUnfinished reports whether some server has found that record seq lies in the middle of a fill, such as a rollback.
func isUnfinished(list *client.VolumeSnapshots, seq uint64) bool {
	u := list.Unfinished
	return u != nil && u.After < seq && seq <= u.Through
}

// joinUnfinished copies a peer's report that the requested state lies in a fill (a bulk write such as a rollback) from
// list to all, unless all has such a report with a higher record number. It then drops all.Moment if that state lies in
// the fill, because the server that has offered the state may not know of the fill.
func joinUnfinished(all, list *client.VolumeSnapshots) {
	if u := list.Unfinished; u != nil && (all.Unfinished == nil || u.Through > all.Unfinished.Through) {
		all.Unfinished = u
	}
	if all.Moment != nil && isUnfinished(all, all.Moment.Seq) {
		all.Moment = nil
	}
	if isUnfinished(all, all.Reached) {
		all.Reached = all.Unfinished.After
	}
}

// keepConsistent returns an error if the requested snapshot or record number lies in the middle of a fill, and so mixes
// two states. It also removes all such snapshots from list. at is the requested name or moment, and m is the parsed
// moment.
func (t *Service) keepConsistent(list *client.VolumeSnapshots, at string, m client.Moment) error {
	spoiled := func(b client.Snapshot) writers.FillKind { return t.v.Spoiled(b.Name, record.Seq(b.Seq)) }
	if i := slices.IndexFunc(list.Snapshots, func(b client.Snapshot) bool { return b.Name == at }); i >= 0 && spoiled(list.Snapshots[i]) != "" {
		return finding.Errorf("snapshot %s holds a mixture of two states, because volume %s was %s then; choose another from `%v`",
			at, list.Volume, spoiled(list.Snapshots[i]).Activity(), finding.Run("snapshot list", list.Volume))
	}
	list.Snapshots = slices.DeleteFunc(list.Snapshots, func(b client.Snapshot) bool { return spoiled(b) != "" })
	if u := list.Unfinished; isUnfinished(list, m.Seq) && !slices.ContainsFunc(list.Snapshots, func(b client.Snapshot) bool { return b.Seq == m.Seq }) {
		return finding.Errorf("record number %d is no moment (no consistent state) of volume %s, which was %s after number %d; choose that number, or one from `%v`",
			m.Seq, list.Volume, u.Activity, u.After, finding.Run("snapshot list", list.Volume))
	}
	return nil
}
