package leftover

import (
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: any code that is about to delete an image or its snapshots. Does: decides whether that could lose data.
// This file is pure.

// Kind says why an image is out of use.
type Kind uint8

// The kinds of unused images.
const (
	// FailedCopy is a member's copy whose disk has failed. A rebuild keeps its image, but drops its snapshots.
	FailedCopy Kind = iota + 1
	// OldImage is the image that a rebuild has replaced.
	OldImage
	// FormerCopy is the copy of a server that has left the volume.
	FormerCopy
	// FoundImage is an image that another data directory has left on a disk.
	FoundImage
)

// Fate says what has become of a volume.
type Fate uint8

// The fates of a volume.
const (
	Living     Fate = iota
	Restorable      // it was removed, and can still come back
	Gone
	Unknown // the cluster has no record of it, or has given it up for lost
)

// Report is one server's status of the volume.
type Report struct {
	Server string
	client.VolumeStatus
}

func (r *Report) serves() bool {
	return r.State == client.StateHealthy || r.State == client.StateDegraded
}

// isOutOfSync reports whether the server was not in sync by its own account. The servers answer at different times, so
// the master may already count a server whose report is still that of a witness or a new copy.
func (r *Report) isOutOfSync() bool {
	return r.Resync != nil || len(r.InSync) > 0 && !slices.Contains(r.InSync, r.Server)
}

// Case holds the facts from which MayGo decides whether one unused image may be deleted.
type Case struct {
	Kind   Kind
	Holder string // the server that has the image
	Fate   Fate
	// Reports has one entry for each member of the volume that was asked. The entry of a member that did not answer has
	// no State.
	Reports []Report
	// Early is set if the image would be deleted sooner than usual, to free space. MayGo then requires a healthy
	// volume.
	Early bool
	// SoleSnapshots is set if a FoundImage may have a named snapshot that no copy has intact.
	SoleSnapshots bool
	// Unconfirmed is set if no copy has confirmed that the volume descends from a FoundImage. The server then neither
	// overwrites nor deletes the image by itself.
	Unconfirmed bool
}

// Master returns the report of the master that serves the volume, or nil.
func (c *Case) Master() *Report {
	if i := slices.IndexFunc(c.Reports, func(r Report) bool { return r.Role == "master" && r.serves() }); i >= 0 {
		return &c.Reports[i]
	}
	return nil
}

// HolderIsWitness reports whether the master that serves the volume has the image's holder as a witness.
func (c *Case) HolderIsWitness() bool {
	master := c.Master()
	return master != nil && slices.ContainsFunc(master.Roster, func(m client.MemberStatus) bool { return m.Server == c.Holder && m.Role == client.RoleWitness })
}

// Objection is the reason why an image must stay.
type Objection struct {
	Why string
	// Needed is set if the volume's copies are known to have damaged blocks or missing snapshots, which the unused
	// image may be able to supply.
	Needed bool
	// Snapshots is set if the image is kept because the volume's copies in sync are missing a named snapshot that the
	// image's server may still have. For a former copy, the operator is then advised to make that server a member
	// again, so that the others can fetch the snapshot.
	Snapshots bool
}

func (h *Objection) Error() string { return h.Why }

// ErrUnserved is the Objection of an image whose volume has no master.
var ErrUnserved = &Objection{Why: "no other server serves the volume, so this image may be the last good one"}

// errRemoved keeps an image until a member deletes the removed volume for good. That never happens if all members have
// lost their data.
var errRemoved = &Objection{Why: "the volume is removed, but has not expired, so its image is kept for `blockrepl volume undelete`"}

var errSoleSnapshots = &Objection{Why: "the image may have snapshots that no copy has intact", Needed: true}

// MayGo decides whether an unused image may be deleted. It returns nil if every block and named snapshot that the image
// may have is intact elsewhere, or if its volume is gone. A server that does not answer proves nothing, so its copy
// does not count as intact.
func MayGo(c Case) *Objection {
	master := c.Master()
	switch {
	case c.Fate == Gone && !c.Early:
		return nil
	case c.Fate == Unknown:
		return &Objection{Why: "the image may be the last image of its volume"}
	case c.Fate == Restorable:
		return errRemoved
	case master == nil:
		return ErrUnserved
	case c.SoleSnapshots:
		return errSoleSnapshots
	}
	copies := slices.DeleteFunc(slices.Clone(c.Reports), func(r Report) bool { return !r.serves() || !slices.Contains(master.InSync, r.Server) })
	for _, r := range copies {
		if r.Verify != nil || r.Scrub != nil && r.Scrub.LostBytes > 0 {
			return &Objection{Why: fmt.Sprintf("the image may have blocks that are damaged on %s", r.Server), Needed: true}
		}
	}
	// Some copy in sync must have all named snapshots. The holder's own report counts only if it has the only such
	// copy, because a copy that was just resynced may not know yet which snapshots it lacks. A found
	// image is exempt, because SoleSnapshots covers it.
	if c.Kind != FoundImage && !slices.ContainsFunc(copies, func(r Report) bool {
		return (r.Server != c.Holder || len(copies) == 1) && !r.isOutOfSync() && c.lacks(&r) == 0
	}) {
		return &Objection{Why: fmt.Sprintf("the image may have snapshots that are missing on %s", master.Server), Needed: true, Snapshots: true}
	}
	switch {
	case c.Kind == OldImage && c.rebuilding(master):
		return &Objection{Why: "the rebuild is not complete"}
	case c.Kind != FailedCopy && !slices.ContainsFunc(copies, func(r Report) bool { return r.Scrub == nil || !r.Scrub.Unchecked }):
		return &Objection{Why: "some blocks of the volume have no checksum until its next scrub"}
	// A found image whose server is a member of the volume may go even if the volume is not healthy, because that
	// server's new copy could have adopted the image and overwritten it anyway.
	case c.Kind == FoundImage && slices.Contains(master.Members, c.Holder):
	case (c.Early || c.Kind == FoundImage) && slices.ContainsFunc(c.Reports, func(r Report) bool { return r.State != client.StateHealthy }):
		return &Objection{Why: "the volume is not healthy"}
	}
	return nil
}

// lacks counts the named snapshots that r's server lacks, and that the image's holder may have. It leaves out the lost
// snapshots, which every copy has denied having. It includes them if the holder has left the volume or become its
// witness, because the denials of the copies say nothing about such a holder.
func (c *Case) lacks(r *Report) int {
	witness := c.HolderIsWitness()
	switch {
	case r.Snapshots == nil:
		return 0
	case c.Kind == FormerCopy, c.Kind == FailedCopy && witness:
		return r.Snapshots.Missing
	}
	return r.Snapshots.Missing - len(r.Snapshots.Lost)
}

// rebuilding reports whether the image's holder is meant to have a copy of the volume, and that copy is not complete
// yet.
func (c *Case) rebuilding(master *Report) bool {
	for _, m := range master.Roster {
		switch {
		case m.Server != c.Holder || m.Role == client.RoleWitness:
		case m.Role == client.RoleAsync: // an asynchronous copy is never in sync, so use its own report
			return !slices.ContainsFunc(c.Reports, func(r Report) bool { return r.Server == c.Holder && r.serves() && r.Resync == nil })
		default:
			return !m.InSync
		}
	}
	return false
}
