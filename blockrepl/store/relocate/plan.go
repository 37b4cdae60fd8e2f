package relocate

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Step 1 of a move: which disk takes which copy? This file is pure.

// Copy is a volume's image on one of this server's disks.
type Copy struct {
	ID                   record.VolumeID
	Name, Disk           string
	Tags                 []string
	SizeBytes, DataBytes int64
	// Unreadable is why the image cannot be copied, or "".
	Unreadable string
	// Silent is set if the volume has not answered in time, so that its tags and sizes are unknown.
	Silent bool
}

// choose returns the disk for c. It takes one of those to avoid only if no other fits.
func (c *Copy) choose(disks []placement.Disk, serverTags, avoid []string) (string, error) {
	q := placement.Request{Tags: c.Tags, Bytes: c.DataBytes, SizeBytes: c.SizeBytes}
	others := slices.DeleteFunc(slices.Clone(disks), func(d placement.Disk) bool { return d.Name == c.Disk })
	d, err := placement.ChooseDisk(slices.DeleteFunc(slices.Clone(others), func(d placement.Disk) bool { return slices.Contains(avoid, d.Name) }), serverTags, q)
	if err != nil {
		d, err = placement.ChooseDisk(others, serverTags, q)
	}
	return d.Name, err
}

// charge deducts a copy from a disk, of which written bytes have arrived.
func (c *Copy) charge(disks []placement.Disk, to string, written int64) {
	if d := placement.FindDisk(disks, to); d != nil {
		d.SizeBytes, d.FreeBytes = d.SizeBytes+c.SizeBytes, max(0, d.FreeBytes-max(0, c.DataBytes-written))
	}
}

// largestFirst sorts copies so that small ones fill the gaps. The data grows, so it would not give a stable order.
func largestFirst(copies []Copy) {
	slices.SortFunc(copies, func(a, b Copy) int { return cmp.Or(cmp.Compare(b.SizeBytes, a.SizeBytes), cmp.Compare(a.Name, b.Name)) })
}

// Status is a move between two disks: planned, waiting or under way. Servers exchange it as JSON.
type Status struct {
	ID        record.VolumeID `json:"id"`
	Volume    string          `json:"volume"`
	From      string          `json:"from"`
	To        string          `json:"to,omitempty"` // "" if no disk fits
	DataBytes int64           `json:"data_bytes"`
	Ordered   bool            `json:"ordered,omitempty"` // by Mover.Order, not by a drain
	Running   bool            `json:"running,omitempty"`
	// Obstacle is why no disk fits, or why the move keeps failing. The copy of a drain must then leave the server.
	Obstacle    string `json:"obstacle,omitempty"`
	LeftSeconds int64  `json:"left_seconds,omitempty"`
}

// Plan returns the moves that would empty the disks of the copies. Each accounts for the space of the earlier ones.
func Plan(disks []placement.Disk, serverTags []string, copies []Copy) (plan []Status) {
	disks, copies = slices.Clone(disks), slices.Clone(copies)
	largestFirst(copies)
	for _, c := range copies {
		to, err := c.choose(disks, serverTags, nil)
		c.charge(disks, to, 0)
		plan = append(plan, c.status(to, err))
	}
	return plan
}

func (c *Copy) status(to string, obstacle error) Status {
	st := Status{ID: c.ID, Volume: c.Name, From: c.Disk, To: to, DataBytes: c.DataBytes}
	if obstacle != nil {
		st.Obstacle = obstacle.Error()
	}
	return st
}
