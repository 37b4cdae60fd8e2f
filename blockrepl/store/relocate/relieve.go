package relocate

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Step 1 of a move that nobody has ordered (see doc.go): takes one copy at a time off a crowded disk.

// reliefWaits is the pause, in multiples of Patience, after a move and after a search that has found none. A file system
// may take that long to show the space of a deleted image, and listing the copies asks each of their volumes.
const reliefWaits = 3

// Relieve requests the move of a copy from a crowded disk to an emptier one, unless another move is under way, which
// would distort the disks' figures. Only the goroutine that calls Round may call it, before Round.
func (m *Mover) Relieve(ctx context.Context) {
	if slices.ContainsFunc(m.Moves(), func(st Status) bool { return st.Obstacle == "" }) {
		m.reliefAt = m.Clock() + reliefWaits*m.Patience
	}
	if m.Clock() < m.reliefAt {
		return
	}
	server := m.Reservations.Forecast(record.VolumeID{}).Server()
	var crowded []string
	for _, d := range server.Disks {
		if d.Crowded() && !d.Draining {
			crowded = append(crowded, d.Name)
		}
	}
	if len(crowded) == 0 || len(server.Disks) < 2 {
		return
	}
	m.reliefAt = m.Clock() + reliefWaits*m.Patience
	copies, residents := m.movable(m.Host.Copies(ctx, crowded))
	if i, to := placement.Relieve(&server, residents); i >= 0 {
		m.Request(copies[i], to)
	}
}

// movable returns the copies that could move now, and describes each for package placement. A copy that is being resynced
// counts with the data that it will have. A copy for which other work has reserved its disk stays there.
func (m *Mover) movable(all []Copy) (copies []Copy, residents []placement.Resident) {
	maps.DeleteFunc(m.spared, func(_ record.VolumeID, until time.Duration) bool { return m.Clock() >= until })
	reserved := m.Reservations.ReservedByVolume()
	largestFirst(all) // so that ties do not go by chance
	for _, c := range all {
		if _, spared := m.spared[c.ID]; spared || c.Silent || c.Unreadable != "" || reserved[c.ID].Held {
			continue
		}
		q := c.spaceRequest(nil).Request
		q.Bytes = max(q.Bytes, reserved[c.ID].DataBytes)
		copies = append(copies, c)
		residents = append(residents, placement.Resident{Request: q, Disk: c.Disk, SharedBytes: int64(c.Family.Shared * float64(c.DataBytes))})
	}
	return copies, residents
}
