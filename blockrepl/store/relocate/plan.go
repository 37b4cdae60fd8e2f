package relocate

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Step 1 of a move between disks (see doc.go): chooses the target disk of each copy. This file is pure.

// Copy is a volume's image on one of this server's disks, or its log if LogTo is set.
type Copy struct {
	ID                   record.VolumeID
	Name, Disk           string
	Tags                 []string
	SizeBytes, DataBytes int64
	// LogBytes is the size of the log and the old contents that will follow the image.
	LogBytes int64
	// LogTo is the disk to which the log has to move. Disk and DataBytes then describe the log and the old contents.
	LogTo string
	// Beside lists the disks that share a drive with Disk. They are the last choice as targets, because a drain is
	// meant to empty that drive.
	Beside []string
	// Family is zero unless the copy could share blocks with another one on this server.
	Family Family
	// Unreadable is why the image cannot be copied, or "".
	Unreadable string
	// Silent is set if the volume has not answered in time, so that its tags and sizes are unknown.
	Silent bool
}

// spaceRequest returns the copy's request for space on another disk. The request gets a disk in avoid or c.Beside only
// if no other disk fits.
func (c Copy) spaceRequest(avoid []string) reservation.SpaceRequest {
	if c.LogTo != "" {
		on := c.LogTo
		if on == placement.DefaultDisk { // which is no disk of the forecast unless it has images
			on = reservation.Journal
		}
		return reservation.SpaceRequest{On: on, Request: placement.Request{Bytes: c.DataBytes}, Accept: func(g reservation.Grant) error {
			if lacks := g.Lacks(c.DataBytes); lacks > 0 {
				return lacksSpace(c.LogTo, lacks)
			}
			return nil
		}}
	}
	return reservation.SpaceRequest{Volume: c.ID, Request: placement.Request{Tags: c.Tags, Bytes: c.DataBytes + c.LogBytes, SizeBytes: c.SizeBytes}, Except: []string{c.Disk}, Avoid: slices.Concat(avoid, c.Beside)}
}

// LogTarget returns the disk to which a copy's log has to move, or "". The image is on the disk image, and the log on the disk
// log. The log belongs on the disk wanted, unless its place there is taken or that disk is being drained.
func LogTarget(image, log, wanted string, taken bool, draining []string) string {
	closed := func(disk string) bool { return disk != placement.DefaultDisk && slices.Contains(draining, disk) }
	switch {
	case log != wanted && !closed(wanted) && (!taken || wanted == placement.DefaultDisk):
		return wanted
	case log != image && closed(log):
		return placement.DefaultDisk
	}
	return ""
}

// Family describes the copies that descend from one volume by cloning, and so may share blocks. Shared refers to the
// Copy that holds this value.
type Family struct {
	ID         record.VolumeID // the same for all copies of the family
	Shared     float64         // the fraction of this copy's data that it shares with other files
	On         []string        // the disks that have a copy of the family
	Reflinking []string        // the disks on which files can share blocks
}

// onlyOnDisk narrows a space request to one disk, by excluding all other disks of the forecast.
func onlyOnDisk(c reservation.SpaceRequest, disk string, forecast *reservation.Forecast) reservation.SpaceRequest {
	c.Except = slices.Clone(c.Except)
	for _, d := range forecast.Disks() {
		if d.Name != disk {
			c.Except = append(c.Except, d.Name)
		}
	}
	return c
}

// besideRelative narrows the copy's space request to a disk that has, or will get, another copy of its family. If that disk can
// reflink, the shared blocks need no space.
func (c *Copy) besideRelative(request reservation.SpaceRequest, disk string, forecast *reservation.Forecast) reservation.SpaceRequest {
	if slices.Contains(c.Family.Reflinking, disk) {
		request.Bytes -= int64(c.Family.Shared * float64(c.DataBytes))
	}
	return onlyOnDisk(request, disk, forecast)
}

// planning plans one move after the other, and deducts the space of each from a forecast.
type planning struct {
	forecast *reservation.Forecast
	coming   map[record.VolumeID][]string // by Family.ID: the disks to which its copies are going
}

func newPlanning(forecast *reservation.Forecast) *planning {
	return &planning{forecast: forecast, coming: map[record.VolumeID][]string{}}
}

// expect notes that a copy is going to a disk, so that the other copies of its family can follow it.
func (p *planning) expect(c *Copy, disk string) {
	if id := c.Family.ID; !id.IsZero() && !slices.Contains(p.coming[id], disk) {
		p.coming[id] = append(p.coming[id], disk)
	}
}

// take chooses the disk for a copy's space request, and charges the forecast. A copy that shares blocks goes to a disk
// that has or will get other copies of its family, if it fits there.
func (p *planning) take(c *Copy, request reservation.SpaceRequest) (disk string, err error) {
	for _, disk := range slices.Concat(c.Family.On, p.coming[c.Family.ID]) {
		if c.Family.Shared == 0 || !slices.Contains(c.Family.Reflinking, disk) || slices.Contains(request.Avoid, disk) {
			continue
		}
		if _, err := p.forecast.Take(c.besideRelative(request, disk, p.forecast)); err == nil {
			return disk, nil
		}
	}
	to, err := p.forecast.Take(request)
	if err == nil {
		p.expect(c, to.Name)
	}
	return cmp.Or(c.LogTo, to.Name), err
}

// largestFirst sorts copies by descending size, so that the small ones fill the gaps. It does not sort by DataBytes,
// because the data grows, and the order would not be stable. Logs come before images, because they have no choice of disk.
func largestFirst(copies []Copy) {
	slices.SortFunc(copies, func(a, b Copy) int {
		return cmp.Or(cmp.Compare(b.LogTo, a.LogTo), cmp.Compare(b.SizeBytes, a.SizeBytes), cmp.Compare(a.Name, b.Name))
	})
}

// Status is a move between two disks: planned, waiting or under way. Servers exchange it as JSON.
type Status struct {
	ID        record.VolumeID `json:"id"`
	Volume    string          `json:"volume"`
	From      string          `json:"from"`
	To        string          `json:"to,omitempty"` // "" if no disk fits
	DataBytes int64           `json:"data_bytes"`
	Requested bool            `json:"ordered,omitempty"` // by Mover.Request, not by a drain
	Running   bool            `json:"running,omitempty"`
	Log       bool            `json:"log,omitempty"` // the log moves, and the image does not
	// Obstacle is why no disk fits, or why the move keeps failing. If the copy's disk is being drained, the copy must
	// then leave the server.
	Obstacle    string `json:"obstacle,omitempty"`
	LeftSeconds int64  `json:"left_seconds,omitempty"`
}

// Plan returns the moves that would empty the disks of the copies. Each planned move accounts for the space of the
// earlier ones. A move that is under way is not charged again, because it has reserved its space already.
func Plan(forecast *reservation.Forecast, copies []Copy, moves []Status) (plan []Status) {
	copies = slices.Clone(copies)
	largestFirst(copies)
	p := newPlanning(forecast)
	for _, c := range copies {
		i := slices.IndexFunc(moves, func(m Status) bool { return m.ID == c.ID && m.From == c.Disk && m.Log == (c.LogTo != "") })
		if i >= 0 && (moves[i].Running || moves[i].Obstacle != "") {
			if moves[i].Running {
				p.expect(&c, moves[i].To)
			}
			plan = append(plan, moves[i])
			continue
		}
		to, err := p.take(&c, c.spaceRequest(nil))
		plan = append(plan, c.status(to, err))
		if i >= 0 {
			plan[len(plan)-1] = moves[i]
		}
	}
	return plan
}

func (c *Copy) status(to string, obstacle error) Status {
	st := Status{ID: c.ID, Volume: c.Name, From: c.Disk, To: to, DataBytes: c.DataBytes + c.LogBytes, Log: c.LogTo != ""}
	if obstacle != nil {
		st.Obstacle = obstacle.Error()
	}
	return st
}
