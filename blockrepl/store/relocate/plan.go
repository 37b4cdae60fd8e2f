package relocate

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/store/book"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Step 1 of a move: which disk takes which copy? This file is pure.

// Copy is a volume's image on one of this server's disks.
type Copy struct {
	ID                   record.VolumeID
	Name, Disk           string
	Tags                 []string
	SizeBytes, DataBytes int64
	// Beside lists the disks that share a drive with Disk. A drain is meant to empty that drive, so they come last.
	Beside []string
	// Unreadable is why the image cannot be copied, or "".
	Unreadable string
	// Silent is set if the volume has not answered in time, so that its tags and sizes are unknown.
	Silent bool
}

// claim asks for another disk. It takes one of those to avoid only if no other fits.
func (c *Copy) claim(avoid []string) book.Claim {
	return book.Claim{Volume: c.ID, Request: placement.Request{Tags: c.Tags, Bytes: c.DataBytes, SizeBytes: c.SizeBytes}, Except: []string{c.Disk}, Avoid: slices.Concat(avoid, c.Beside)}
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

// Plan returns the moves that would empty the disks of the copies. Each accounts for the space of the earlier ones,
// and one that is under way has its space already.
func Plan(sheet *book.Sheet, copies []Copy, moves []Status) (plan []Status) {
	copies = slices.Clone(copies)
	largestFirst(copies)
	for _, c := range copies {
		i := slices.IndexFunc(moves, func(m Status) bool { return m.ID == c.ID && m.From == c.Disk })
		if i >= 0 && (moves[i].Running || moves[i].Obstacle != "") {
			plan = append(plan, moves[i])
			continue
		}
		to, err := sheet.Take(c.claim(nil))
		plan = append(plan, c.status(to.Name, err))
		if i >= 0 {
			plan[len(plan)-1] = moves[i]
		}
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
