package storage

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/leftover"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: the disks, when one fails or returns. Does: reports that, and gives disks.Rescuer the list of this
// server's copies. Goes to: the events; the volumes, which are closed and reopened.

func (s *Storage) emitDiskChange(d disks.Disk) {
	e := client.StateChange{Kind: client.EventDiskBack, Text: "disk " + d.Name + " works", Args: map[string]string{"disk": d.Name}}
	if err := d.Err(); err != nil {
		e.Kind = client.EventDiskFailed
		e.Text = err.Error()
		e.Warn = true
		e.Args["state"] = string(d.State)
		e.Args["reason"] = d.Why
		e.Args["next"] = d.Next.Text
		s.host.Logger.Error("a disk cannot be used", "disk", d.Name, "state", string(d.State), "reason", d.Why, "next", d.Next.Text)
	} else {
		s.host.Logger.Info("a disk works again", "disk", d.Name)
	}
	s.host.Emit(e)
}

// copies returns this server's copies of volumes, which disks.Rescuer looks after when their disk fails. It omits
// witnesses, which hold no data.
func (s *Storage) copies() (list []disks.Copy) {
	for _, v := range s.host.All() {
		if !v.State().Witness {
			list = append(list, diskCopy{v, s})
		}
	}
	return list
}

// diskCopy adapts a running volume for disks.Rescuer, which looks after the copies on failed disks.
type diskCopy struct {
	*volume.Volume
	s *Storage
}

func (c diskCopy) Handle() string       { return c.Path() }
func (c diskCopy) Health() disks.Health { return c.ImageHealth() }
func (c diskCopy) Close()               { c.CloseFailed() }

func (c diskCopy) Case(ctx context.Context) leftover.Case {
	return c.s.caseOf(ctx, leftover.FailedCopy, c.ID())
}
