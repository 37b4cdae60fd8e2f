package heal

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/relocate"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a copy whose log does not lie with its image. Does: lists the logs that have to follow their images. Goes to:
// package relocate, and the operator.

// causeUpgrade is the cause of a move that takes a copy's log from the data directory to the disk of its image.
const causeUpgrade = "upgrade"

// Log says where a copy has its log, snapshots, checksums and record of changes.
type Log struct {
	Image
	On string // the disk whose store has them
	To string // the disk to which they have to move, or ""
}

// logCopies describes the logs that have to move, for package relocate.
func (h *Healer) logCopies(logs []Log) (list []relocate.Copy) {
	for _, l := range logs {
		if l.To == "" {
			continue
		}
		c := relocate.Copy{ID: l.ID, Name: l.Name, Disk: l.On, LogTo: l.To, DataBytes: h.Storage.LogBytes(l)}
		if l.Kept != nil {
			c.Name = l.Kept.Name
		}
		if l.Failed {
			c.Unreadable = "the copy has failed"
		}
		list = append(list, c)
	}
	return list
}

// logsLeftOn returns the moves of the logs that are on a disk while their images are not. The data directory keeps the logs
// that have no other place.
func (h *Healer) logsLeftOn(disk string) []relocate.Copy {
	logs := slices.DeleteFunc(h.Storage.Logs(), func(l Log) bool { return l.On != disk || l.Disk == disk })
	for i := 0; i < len(logs) && disk != placement.DefaultDisk; i++ {
		logs[i].To = cmp.Or(logs[i].To, placement.DefaultDisk)
	}
	return h.logCopies(logs)
}

// logMoves lists the moves of the logs, whether or not the mover has planned them yet.
func (h *Healer) logMoves() (list []client.CopyMove) {
	copies := h.logCopies(h.Storage.Logs())
	if len(copies) == 0 {
		return nil
	}
	for _, st := range relocate.Plan(h.Reservations.Forecast(record.VolumeID{}), copies, h.mover.Moves()) {
		m := localMove(h.ID, st)
		switch {
		case st.From == placement.DefaultDisk:
			m.Cause = causeUpgrade
		case !slices.Contains(h.Storage.Draining(), st.From):
			m.Cause = roster.Balance.String()
		}
		list = append(list, m)
	}
	return list
}
