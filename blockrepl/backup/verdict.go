package backup

import (
	"cmp"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

// Comes from: current.go. Does: decides whether a wait for a backup is over.

// Judge returns the verdict on current. The goal is that of earlier, or the newest write if earlier is nil.
func Judge(current *client.CurrentBackup, earlier *client.BackupVerdict) *client.BackupVerdict {
	v := &client.BackupVerdict{Number: current.Number}
	if earlier != nil {
		v.Number, v.UnprovenAt = earlier.Number, earlier.UnprovenAt
	}
	a := current.Archive
	if a == nil {
		v.Obstacle = fmt.Sprintf("server %s does not send the volume to an archive", current.Server)
		return v
	}
	if a.LeftOut == "" && !a.Forked && a.HasAll(v.Number) {
		// The proof of a state after UnprovenAt suffices, because a busy volume with frequent bases may get its next
		// base before each comparison ends.
		proven := cmp.Or(a.Proof, new(client.Proof)).Number
		v.UnprovenAt = cmp.Or(v.UnprovenAt, max(a.Number, proven))
		v.Complete = (!a.Unproven || proven > v.UnprovenAt) && a.UnprovenSnapshot == ""
	}
	if !v.Complete {
		v.Obstacle = cmp.Or(a.LeftOut, obstacleOf(a))
	}
	return v
}

func obstacleOf(a *client.ArchiveStatus) string {
	obstacle := cmp.Or(a.Failure, wording.ProofTrouble(a.Proof, "the backup"))
	why := cmp.Or(cmp.Or(a.Proof, new(client.Proof)).Failure, "see `"+finding.Run("jobs").Text+"`")
	switch {
	case obstacle != "":
	case a.Unproven:
		return "the newest base (full backup) is not yet proven equal to the volume: " + why
	case a.UnprovenSnapshot != "":
		return fmt.Sprintf("the base (full backup) of snapshot %s is not yet proven: %s", a.UnprovenSnapshot, why)
	}
	return obstacle
}
