package storage

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/usage"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: the status and the metrics. Does: measures what takes the space of the disks. Goes to: package usage.

// DiskUsage returns the figures of the server's disks, and why it accepts no new volume, if so. It waits for no disk
// that hangs.
func (s *Storage) DiskUsage(ctx context.Context) (list []client.DiskStatus, unfit string) {
	list = slices.Clone(s.meter.Disks(ctx))
	for _, f := range s.Found() {
		if i := slices.IndexFunc(list, func(d client.DiskStatus) bool { return d.Name == f.Disk }); i >= 0 {
			list[i].Found = append(list[i].Found, f.FoundImage)
		}
	}
	if s.host.CheckCount() != nil {
		unfit = "too many volumes"
	}
	for _, full := range s.host.FullDisks() {
		if s.holdsDataJournal(full.Path) && s.host.Stores.Data.Space.Log.Disk().Free < full.Need {
			unfit = "full disk"
		}
	}
	return list, unfit
}

// holdsDataJournal reports whether a full directory may share its disk with the data directory's journal, which every new
// volume needs. Any other disk is unfit only by itself.
func (s *Storage) holdsDataJournal(dir string) bool {
	return dir == s.host.JournalHome() || !slices.ContainsFunc(s.host.Stores.All(), func(st *stores.Store) bool { return dir == st.LogHome || dir == st.SnapshotHome })
}

// SnapshotOutlook is the space of the snapshots in one store.
type SnapshotOutlook struct {
	reclaim.Outlook
	Name  string // of the store's disk; "" for the data directory
	Where string // the disk, for a message
}

// SnapshotSpace returns the space of the snapshots in each open store. It waits for no disk that hangs.
func (s *Storage) SnapshotSpace() (list []SnapshotOutlook) {
	for _, st := range s.host.Stores.All() {
		o := SnapshotOutlook{Outlook: s.outlookOf(st), Where: snapshotDiskOf(st)}
		if !st.IsData() {
			o.Name = st.Disk
		}
		list = append(list, o)
	}
	return list
}

func (s *Storage) outlookOf(st *stores.Store) reclaim.Outlook {
	o := reclaim.Outlook{Disk: st.Reclaim.Disk()}
	for _, v := range s.host.All() {
		if v.Store() != st {
			continue
		}
		for _, b := range v.PointInTime().Snapshots() {
			o.Add(v.Name(), v.SnapshotStore.BytesOf(b), b.Automatic())
		}
		if log := v.Journal(); log != nil && st.Space.Log.Dir == st.Space.Snapshots.Dir {
			o.Yields += log.Bytes()
		}
	}
	return o
}

// JournalSpace returns the bytes that the fullest journal can still accept, and the size of all journals. Beside other
// stores, that of the data directory counts as the fullest only if it serves a copy.
func (s *Storage) JournalSpace() (free, bytes int64) {
	all := s.host.Stores.All()
	dataServes := len(all) == 1 || slices.ContainsFunc(s.host.All(), func(v *volume.Volume) bool { return v.Image != nil && v.Store().IsData() })
	free = math.MaxInt64
	for _, st := range all {
		for _, p := range st.Space.Places() {
			bytes += p.Bytes()
			if d := p.Disk(); !st.IsData() || dataServes {
				free = min(free, max(0, d.Free-d.Reserve))
			}
		}
	}
	return free, bytes
}

// usageServer gives package usage, which measures what takes the disks' space, access to this server.
type usageServer struct{ s *Storage }

func (h usageServer) Disks() (list []client.DiskStatus) {
	if h.s.host.Door {
		return nil
	}
	draining := h.s.Healer.Profile(h.s.host.ID).Draining
	split := h.splitCopies()
	for _, d := range h.s.host.Disks.Known() {
		st := client.DiskStatus{Name: d.Name, Path: d.Place(), Tags: d.Tags, State: client.DiskOK, Overcommit: h.s.overcommitOf(&d)}
		st.SplitCopies = split[d.Name]
		st.JournalPath, st.SnapshotPath = h.placesOf(&d)
		switch {
		case d.Err() != nil:
			st.State = client.DiskFailed
			st.Reason = d.Err().Error()
			st.Next = d.Next.Text
		case d.Draining || draining:
			st.State = client.DiskDraining
		case d.Closed != "":
			st.State = client.DiskClosed
			st.Reason = "disk " + d.Name + " takes no new copies: " + d.Closed
		}
		list = append(list, st)
	}
	return list
}

// splitCopies counts, by the disk of the image, the copies whose logs lie in another store than they should.
func (h usageServer) splitCopies() map[string]int {
	split := map[string]int{}
	if !h.s.host.Disks.Several() {
		return split
	}
	for _, v := range h.s.host.All() {
		if disk := v.Copy().Disk; disk != "" && v.Image != nil && v.Store().ID != h.s.host.Stores.Wanted(disk) {
			split[disk]++
		}
	}
	return split
}

// placesOf returns the directories with the records and the old contents of a disk's copies, or "" for the disk itself.
func (h usageServer) placesOf(d *disks.Disk) (log, snapshots string) {
	st := h.s.host.Stores.Serving(d.Name)
	if st == nil {
		return "", ""
	}
	elsewhere := func(dir string) string {
		if dir == d.Place() || d.Name == disks.Data && d.Pool.IsZero() && dir == h.s.host.DataDir {
			return ""
		}
		return dir
	}
	return elsewhere(st.LogHome), elsewhere(st.SnapshotHome)
}

// addJournals adds the figures of the journals that lie in dir to r.
func (h usageServer) addJournals(r *usage.Reading, dir string) {
	for _, st := range h.s.host.Stores.All() {
		for _, p := range st.Space.Places() {
			if p.Dir == dir {
				r.Journal += p.Bytes()
			}
		}
		if st.SnapshotHome == dir {
			o := h.s.outlookOf(st)
			r.Journal -= o.All
			r.Snapshots += o.All
			r.SnapshotFree = o.Left()
		}
	}
}

// measureJournals measures a directory that holds only journals.
func (h usageServer) measureJournals(dir string) (r usage.Reading, err error) {
	on, err := h.s.files.Space(dir)
	r.Store = usage.FileSystemOf(dir)
	r.Free = on.FreeBytes
	r.Total = cmp.Or(r.Total, on.TotalBytes)
	h.addJournals(&r, dir)
	return r, err
}

func (h usageServer) Copies() (list []usage.Copy) {
	for _, v := range h.s.host.All() {
		list = append(list, v.Copy())
	}
	return list
}

func (h usageServer) Measure(st client.DiskStatus) (r usage.Reading, err error) {
	if st.State == client.DiskJournal {
		return h.measureJournals(st.Path)
	}
	d, _ := h.s.host.Disks.Get(st.Name)
	if d.State == disks.Failed {
		return r, errors.New(d.Why)
	}
	r.Store = usage.PoolOf(st.Path)
	if d.Pool.IsZero() {
		r.Store = usage.FileSystemOf(st.Path)
	}
	if st.Path != h.s.host.JournalHome() { // that directory is measured by itself
		h.addJournals(&r, st.Path)
	}
	r.Free = d.FreeBytes
	r.Total = d.TotalBytes
	r.Reserve = space.ImageReserve(d.TotalBytes)
	for _, e := range h.s.Lifecycle.Removed() {
		if h.s.host.DiskOf(h.s.handleOf(&e)) == st.Name {
			r.Removed += h.s.imageBytes(&e)
		}
	}
	for _, f := range h.s.Found() {
		if v := h.s.host.ByID(f.Owner); f.Disk == st.Name && (v == nil || !h.s.host.Disks.LeadsTo(v.Path(), f.Path)) {
			r.Removed += f.UsedBytes
		}
	}
	return r, nil
}
