package directory

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/sizes"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Charge is the part of a volume's entry that counts against its project's quota beside Volume.Size (rule N10). Unlike
// the size it can shrink, so a command that fails gives back what it was granted. The command that creates the volume
// writes it first, and from then on only the volume's master does.
type Charge struct {
	Epoch   record.Epoch `json:"epoch,omitzero"` // of that master; with Version, the version of this part
	Version uint64       `json:"version"`
	// SizeBytes is the size that a running resize may reach, or 0.
	SizeBytes int64 `json:"size,omitempty"`
	// Snapshots counts the named snapshots, including those that running commands may take.
	Snapshots int64 `json:"snapshots,omitempty"`
	// Until is the time until which a volume in the state New counts, by the cluster's clock. A wrong clock cannot let a
	// project exceed its quota, because the volume is checked again when it becomes living.
	Until time.Time `json:"until,omitzero"`
}

func mergeCharges(a, b Charge) Charge {
	if a == b { // the usual case, which needs no encoding to break the tie
		return a
	}
	return Later(cmp.Or(a.Epoch.Compare(b.Epoch), cmp.Compare(a.Version, b.Version)), a, b)
}

// QuotaError is the refusal of a command that would take a project above a quota.
type QuotaError struct {
	Project         string
	client.QuotaUse       // Used is without the command
	Wanted          int64 // what the command would add
	// Advice replaces the usual advice, unless it is "".
	Advice string
}

func (e *QuotaError) Error() string {
	amount := func(n int64) string { return strconv.FormatInt(n, 10) }
	quota := amount(e.Limit) + " " + e.Quota
	free := "remove a volume"
	raise := finding.Run("project set", e.Project, "--max-volumes", "N")
	switch e.Quota {
	case client.QuotaSnapshots:
		free, raise = "remove a snapshot", finding.Run("project set", e.Project, "--max-snapshots", "N")
	case client.QuotaSize:
		amount = func(n int64) string { return sizes.Format(n, sizes.KiB, sizes.PiB, math.Ceil) }
		quota = amount(e.Limit) + " for the sizes of its volumes"
		raise = finding.Run("project set", e.Project, "--quota", "SIZE")
	}
	advice := cmp.Or(e.Advice, fmt.Sprintf("%s of the project, or have an admin type: %v", free, raise))
	return fmt.Sprintf("project %s has a quota of %s, uses %s, and this command needs %s more; %s", e.Project, quota, amount(e.Used), amount(e.Wanted), advice)
}

func laterID(a, b record.VolumeID) record.VolumeID {
	if bytes.Compare(a[:], b[:]) >= 0 {
		return a
	}
	return b
}
