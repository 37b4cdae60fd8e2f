package lifecycle

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: an admin's command that has just held a snapshot. Does: waits for an operator's removal that has looked
// for holds too early to see this one. Goes to: the command's outcome.

// ConfirmHold returns an error if a volume of a project was removed while one of its snapshots was being held.
func (l *Volumes) ConfirmHold(ctx context.Context, id record.VolumeID) error {
	if _, found := l.Directory.Metadata().ProjectOfVolume(id); !found {
		return nil
	}
	d, _ := l.listing(id)
	members := slices.DeleteFunc(d.MemberIDs(), func(member record.ServerID) bool { return !l.answers(member) })
	for _, removed := range removedPart.Within(l.PeerTimeout).All(ctx, l.Relay, members, named(d.Name, id)).Answers() {
		if removed {
			return finding.Errorf("%w: the snapshot is held, but volume %s was removed at the same moment; to keep both: %v", ErrIncomplete, d.Name, finding.Run("volume undelete", d.Name))
		}
	}
	return nil
}

// answerRemoved reports whether a volume is removed, once no command about it runs on this server.
func (l *Volumes) answerRemoved(ctx context.Context, q subject) (bool, error) {
	done, err := l.command(ctx, q.Entry.UUID)
	if err != nil {
		return false, err
	}
	defer done()
	d, _ := l.listing(q.Entry.UUID)
	return d.IsRemoved(), nil
}
