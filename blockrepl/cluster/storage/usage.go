package storage

import (
	"context"
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/usage"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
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
		if slices.ContainsFunc(list, func(d client.DiskStatus) bool { return d.JournalBytes > 0 && d.FreeBytes < full.Need }) {
			unfit = "full disk"
		}
	}
	return list, unfit
}

// SnapshotSpace totals the disk space that the named snapshots of all volumes take. It does not wait for a disk.
func (s *Storage) SnapshotSpace() reclaim.Outlook {
	o := reclaim.Outlook{Disk: s.host.Reclaim.Disk()}
	for _, v := range s.host.All() {
		for _, b := range v.PointInTime().Snapshots() {
			o.Add(v.Name(), v.SnapshotStore.BytesOf(b), b.Automatic(), b.Held())
		}
		if log := v.Journal(); log != nil {
			o.Yields += log.Bytes()
		}
	}
	return o
}

// usageServer gives package usage, which measures what takes the disks' space, access to this server.
type usageServer struct{ s *Storage }

func (h usageServer) Disks() (list []client.DiskStatus) {
	if h.s.host.Door {
		return nil
	}
	draining := h.s.Healer.Profile(h.s.host.ID).Draining
	for _, d := range h.s.host.Disks.Known() {
		st := client.DiskStatus{Name: d.Name, Path: d.Place(), Tags: d.Tags, State: client.DiskOK, Overcommit: h.s.overcommitOf(&d)}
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

func (h usageServer) Copies() (list []usage.Copy) {
	for _, v := range h.s.host.All() {
		list = append(list, v.Copy())
	}
	return list
}

func (h usageServer) Measure(st client.DiskStatus) (r usage.Reading, err error) {
	if st.State == client.DiskJournal {
		r.Free, err = h.s.host.Files.Free(st.Path)
		r.Store = usage.FileSystemOf(st.Path)
		r.Snapshots = h.s.SnapshotSpace().All
		r.Journal = h.s.host.Journal.DiskBytes() - r.Snapshots
		return r, err
	}
	d, _ := h.s.host.Disks.Get(st.Name)
	if d.State == disks.Failed {
		return r, errors.New(d.Why)
	}
	r.Store = usage.PoolOf(st.Path)
	if d.Pool.IsZero() {
		r.Store = usage.FileSystemOf(st.Path)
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
