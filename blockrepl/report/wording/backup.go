package wording

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// DifferenceText describes the difference. The text follows a subject, such as "the backup".
func DifferenceText(d client.Difference) string {
	what := "its volume"
	if d.Snapshot != "" {
		what = "snapshot " + d.Snapshot
	}
	found := fmt.Sprintf("from %s at number %d, within %d MiB", what, d.Number, d.Bytes>>20)
	text := fmt.Sprintf("differed %s, and was mended at %s", found, client.FormatTime(d.Mended))
	if d.Lost {
		text = fmt.Sprintf("differs %s, and cannot be mended, because the snapshot is lost; restore what you need of it, and then remove the snapshot", found)
	} else if d.IsOpen() {
		text = fmt.Sprintf("differs %s, and is being mended", found)
	}
	since := ""
	if !d.Since.IsZero() {
		since = ", after " + client.FormatTime(d.Since) + ","
	}
	switch {
	case d.Snapshot != "":
	case d.IsOpen():
		text += fmt.Sprintf("; the moments from number %d on%s may be wrong", d.First, since)
	case d.First < d.RightFrom:
		text += fmt.Sprintf("; the moments from number %d to %d%s may be wrong", d.First, d.RightFrom-1, since)
	}
	return text
}

// ProofTrouble returns why subject, such as "the backup", needs attention, or "".
func ProofTrouble(p *client.Proof, subject string) string {
	switch {
	case p.Unmended():
		return subject + " " + DifferenceText(p.Differences[slices.IndexFunc(p.Differences, client.Difference.IsOpen)])
	case p != nil && p.Overdue:
		return subject + " has not been proven equal to its volume for more than a day: " + cmp.Or(p.Failure, "no comparison has ended; see `"+finding.Run("jobs").Text+"`")
	}
	return ""
}

// StandbyRole returns the word that stands beside the volume's state: "standby", "superseded", or "" for an ordinary volume.
func StandbyRole(s client.StandbyState) string {
	if s == "" || s == client.StandbySuperseded {
		return string(s)
	}
	return "standby"
}

// ActivationWarning returns Incomplete together with its consequence, or "".
func ActivationWarning(a client.Activation) string {
	switch {
	case a.Incomplete == "":
		return ""
	case a.WrongBlocks:
		return "some blocks may be wrong: " + a.Incomplete
	}
	return "later writes may be missing: " + a.Incomplete
}
