package heal

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/store/relocate"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a disk of this server that is crowded or being drained, and the operator's plan to balance the disks. Does:
// moves copies between this server's disks, using package relocate. Goes to: the masters, to which it announces the copies
// that fit on no other disk. The masters move those copies to other servers, as for a draining server.

// Storage is the disks of a Healer's server.
type Storage interface {
	// Load returns the server's load according to its reservation ledger and, if it can take no further volume, the
	// reason. If volume is not zero, the space of that volume's former copy counts as free, and Load.Kept is set.
	Load(volume record.VolumeID) (load placement.Load, unfit string)
	// UnservedNames names the volumes that are on disk but not running.
	UnservedNames() []string
	// Several reports whether the server has disks besides its data directory. It does not block.
	Several() bool
	// FormerBytes returns the space that the former copies take, by SERVER/DISK.
	FormerBytes() map[string]int64
	// Draining returns the disks that are being drained. It does not block.
	Draining() []string
	// Tags returns the tags that any disk has, sorted. It does not block.
	Tags() []string
	// Drain durably starts or ends the drain of a disk.
	Drain(disk string, on bool) error
	// Images lists the images of running and removed volumes.
	Images() []Image
	// Strays names the images on a disk that Images omits: those of volumes that do not run, and of unfinished clones.
	Strays(disk string) []string
	// Beside names the other disks that are on the same physical drive as disk.
	Beside(disk string) []string
	// Families describes those of the given copies that could share blocks with others on this server.
	Families(ids []record.VolumeID) map[record.VolumeID]relocate.Family
	// Prepare creates a blank image for a running copy on another disk.
	Prepare(ctx context.Context, volume record.VolumeID, disk string) (relocate.Target, error)
	// Logs returns where the copies have their logs, and where those belong.
	Logs() []Log
	// LogBytes returns the size of a log and its old contents.
	LogBytes(Log) int64
	// MoveLog moves a copy's log to the store of a disk.
	MoveLog(ctx context.Context, volume record.VolumeID, disk string, p relocate.Progress) error
}

// Image is the data of a volume on a disk.
type Image struct {
	ID         record.VolumeID
	Name, Disk string
	Kept       *client.KeptVolume // nil unless it is a removed volume or a former copy
	Failed     bool               // the volume runs, but its image has failed or is not open
}

// DiskRequest concerns a disk of the receiver.
type DiskRequest struct {
	Name   string          `json:"name"`
	On     bool            `json:"on,omitempty"`
	Volume record.VolumeID `json:"volume,omitzero"`
}

// DiskReport lists the contents of a disk.
type DiskReport struct {
	Name     string              `json:"name"`
	Draining bool                `json:"draining,omitempty"`
	Copies   []relocate.Status   `json:"copies,omitempty"`
	Kept     []client.KeptVolume `json:"kept,omitempty"`
	Strays   []string            `json:"strays,omitempty"`
}

// moveLocally drives the moves between this server's disks, and announces to the peers which copies fit on no other
// disk.
func (h *Healer) moveLocally(ctx context.Context) error {
	if h.Storage.Several() {
		h.mover.Relieve(ctx)
	}
	if h.mover.Round(ctx, h.MovesPerServer()) {
		h.diskJob.Pause(h.PeerTimeout / activeParts)
	}
	leaving := []record.VolumeID{}
	for _, m := range h.mover.Moves() {
		if m.Obstacle != "" && !m.Requested && (!m.Log || slices.Contains(h.Storage.Draining(), m.From)) {
			leaving = append(leaving, m.ID)
		}
	}
	tags := h.Storage.Tags()
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.leaving == nil || !slices.Equal(h.leaving, leaving) || !slices.Equal(h.diskTags, tags) {
		h.leaving = leaving
		h.diskTags = tags
		h.reannounceLocked()
	}
	return nil
}

// leavingLocked sets in m whether a member's copy of the volume must leave its server. list holds the volumes that the
// server has announced as leaving, and is nil until it has announced any list.
func (h *Healer) leavingLocked(m *MemberCondition, volume record.VolumeID, list []record.VolumeID) {
	m.Leaving, m.MayBeLeaving = slices.Contains(list, volume), list == nil && h.justStarted(h.Monotonic())
}

// diskOfEach returns the disk of each copy that this server serves.
func (h *Healer) diskOfEach() map[record.VolumeID]string {
	disks := map[record.VolumeID]string{}
	for _, im := range h.Storage.Images() {
		if im.Kept == nil {
			disks[im.ID] = im.Disk
		}
	}
	return disks
}

// copies describes the images that match for package relocate. It skips removed volumes and former copies.
func (h *Healer) copies(ctx context.Context, match func(Image) bool) (list []relocate.Copy) {
	images := slices.DeleteFunc(h.Storage.Images(), func(im Image) bool { return im.Kept != nil || !match(im) })
	var ids []record.VolumeID
	for _, im := range images {
		ids = append(ids, im.ID)
	}
	known := map[record.VolumeID]relocate.Copy{}
	for _, o := range observe(ctx, h.find(ids...)) {
		c := relocate.Copy{Tags: parse.List(o.status.Config.Tags), SizeBytes: o.status.Size}
		if o.status.State == health.FailedHere {
			c.Unreadable = "its image has failed"
		} else {
			c.DataBytes = o.DataBytes()
		}
		known[o.ID()] = c
	}
	var families map[record.VolumeID]relocate.Family
	if len(ids) > 0 {
		families = h.Storage.Families(ids)
	}
	logBytes := map[record.VolumeID]int64{}
	for _, l := range h.Storage.Logs() {
		if _, ok := known[l.ID]; ok {
			logBytes[l.ID] = h.Storage.LogBytes(l)
		}
	}
	beside := map[string][]string{}
	for _, im := range images {
		if _, asked := beside[im.Disk]; !asked {
			beside[im.Disk] = h.Storage.Beside(im.Disk)
		}
		c, ok := known[im.ID]
		c.Beside = beside[im.Disk]
		c.Family = families[im.ID]
		c.LogBytes = logBytes[im.ID]
		c.ID = im.ID
		c.Name = im.Name
		c.Disk = im.Disk
		c.Silent = !ok
		list = append(list, c)
	}
	return list
}

// findDisk returns a DiskReport with only Name and Draining set, or an error if this server has no such disk.
func (h *Healer) findDisk(name string) (DiskReport, error) {
	// The default disk is not listed while it is unused.
	if placement.FindDisk(h.Reservations.Forecast(record.VolumeID{}).Disks(), name) == nil && name != placement.DefaultDisk {
		return DiskReport{}, finding.Errorf("%w: server %s has no disk %q; see `%v`", lifecycle.ErrNotFound, h.ID, name, finding.Run("disk list"))
	}
	return DiskReport{Name: name, Draining: slices.Contains(h.Storage.Draining(), name)}, nil
}

// serveDrainDisk starts or stops draining a disk.
func (h *Healer) serveDrainDisk(_ context.Context, q DiskRequest) (DiskReport, error) {
	r, err := h.findDisk(q.Name)
	if err != nil {
		return r, err
	}
	defer h.diskJob.Wake()
	if err := h.Storage.Drain(q.Name, q.On); err != nil || q.On == r.Draining {
		return r, err
	}
	e := client.StateChange{Kind: client.EventDiskDraining, Text: "disk " + q.Name + " is being drained", Args: map[string]string{"disk": q.Name}}
	if !q.On {
		e.Kind = client.EventDiskUndrained
		e.Text = "disk " + q.Name + " accepts copies again"
	}
	h.Emit(e)
	return r, nil
}

// relocateTo requests that this server's copy of q.Volume move to the disk q.Name. It does not wait for the move.
func (h *Healer) relocateTo(ctx context.Context, q DiskRequest) (DiskReport, error) {
	r, err := h.findDisk(q.Name)
	if err != nil {
		return r, err
	}
	defer h.diskJob.Wake()
	for _, c := range h.copies(ctx, func(im Image) bool { return im.ID == q.Volume && im.Disk != q.Name }) {
		h.mover.Request(c, q.Name)
	}
	return r, nil
}

// listDisk returns the contents of a disk.
func (h *Healer) listDisk(ctx context.Context, q DiskRequest) (DiskReport, error) {
	forecast := h.Reservations.Forecast(record.VolumeID{})
	moves := h.mover.Moves()
	r, err := h.findDisk(q.Name)
	if err != nil {
		return r, err
	}
	images := h.copies(ctx, func(im Image) bool { return im.Disk == q.Name }) // before the logs, which move later
	r.Copies = relocate.Plan(forecast, append(images, h.logsLeftOn(q.Name)...), moves)
	r.Strays = h.Storage.Strays(q.Name)
	for _, im := range h.Storage.Images() {
		if im.Disk == q.Name && im.Kept != nil {
			r.Kept = append(r.Kept, *im.Kept)
		}
	}
	return r, nil
}

// moverHost gives package relocate, which moves copies between disks, access to this server's disks and copies.
type moverHost struct{ *Healer }

func (h moverHost) Draining() []string { return h.Storage.Draining() }

func (h moverHost) Copies(ctx context.Context, disks []string) []relocate.Copy {
	return h.copies(ctx, func(im Image) bool { return slices.Contains(disks, im.Disk) })
}

func (h moverHost) Logs() []relocate.Copy { return h.logCopies(h.Storage.Logs()) }

func (h moverHost) MoveLog(ctx context.Context, c relocate.Copy, p relocate.Progress) error {
	h.Logger.Info("moving a copy's log and snapshots to another disk", "volume", c.Name, "from", c.Disk, "to", c.LogTo, "bytes", c.DataBytes)
	return h.Storage.MoveLog(ctx, c.ID, c.LogTo, p)
}

func (h moverHost) Prepare(ctx context.Context, c relocate.Copy, disk string) (relocate.Target, error) {
	h.Logger.Info("moving a copy to another disk", "volume", c.Name, "from", c.Disk, "to", disk, "bytes", c.DataBytes)
	return h.Storage.Prepare(ctx, c.ID, disk)
}

func (h moverHost) Ended(st relocate.Status, err error) {
	what := "copy"
	if st.Log {
		if err == nil { // a copy has one such event, when its image moves
			return
		}
		what = "copy's log"
	}
	e := client.StateChange{Volume: st.Volume, Kind: client.EventRelocated, Text: fmt.Sprintf("the copy has moved from disk %s to %s", st.From, st.To),
		Args: map[string]string{"from": st.From, "to": st.To}}
	if err != nil {
		e.Kind = client.EventNotRelocated
		e.Text = fmt.Sprintf("the %s stays on disk %s, and has not moved to %s: %v", what, st.From, st.To, err)
		e.Warn = !errors.Is(err, relocate.ErrCanceled)
		e.Args["reason"] = err.Error()
	}
	h.Emit(e)
}
