package server

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/report/usage"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package timing, the journal, the ring and the links. Does: exposes their measurements, and adapts the
// server to package usage. Goes to: the status and the metrics of package admin.

// CollectTimings sends the volume's latency histograms to ch.
func (v *Volume) CollectTimings(ch chan<- prometheus.Metric) {
	v.times.Collect(v.Name(), ch)
}

// Traffic returns the bytes read and written by local clients, and the bytes sent for resyncs.
func (v *Volume) Traffic() (read, written, resynced uint64) {
	read, written = v.times.Bytes()
	return read, written, v.transfers.answerer.Sent()
}

// Reflinked returns the bytes that the image took from the journal without writing them again.
func (v *Volume) Reflinked() uint64 {
	if v.img == nil {
		return 0
	}
	return uint64(v.img.Reflinked())
}

// Requests returns the number of completed reads and changes of local clients.
func (v *Volume) Requests() (reads, writes uint64) {
	return v.times.Requests()
}

// Space returns the disk space of the local copy, or nil if there is none or it cannot be measured.
func (v *Volume) Space() *client.SpaceStatus {
	size, err := v.ImageSize()
	if err != nil {
		return nil
	}
	if used, ok := v.allocated(); ok {
		free, _ := v.s.freeAt(v.imagePlace()) // a pool that cannot be measured accepts no write
		return &client.SpaceStatus{UsedBytes: used, FreeBytes: free}
	}
	used, dir := size, v.s.opt.DataDir
	if st, err := os.Stat(v.opt.Image); err == nil && st.Mode().IsRegular() {
		used, dir = max(0, size-image.SpaceNeedOf(v.opt.Image, size).Left), filepath.Dir(v.opt.Image)
	}
	free, err := v.s.opt.Files.Free(dir)
	if err != nil {
		return nil
	}
	return &client.SpaceStatus{UsedBytes: used, FreeBytes: free}
}

// Usage is the resource usage of all volumes of a server.
type Usage struct {
	Up          time.Duration // since the server's start
	DataFree    int64         // in the data directory's file system; 0 if unknown
	RingBytes   int64         // memory for recent records
	JournalFree int64         // bytes that the journal can still accept
	JournalDisk int64
	LinkFlaps   map[record.ServerID]uint64 // links that broke soon after they were up, by the other server
}

// Usage returns the current usage. The server must have been started.
func (s *Server) Usage() Usage {
	u := Usage{Up: s.opt.Clock().Sub(s.began), RingBytes: s.ring.Used(), JournalFree: s.journal.Free(), JournalDisk: s.journal.DiskBytes(), LinkFlaps: map[record.ServerID]uint64{}}
	u.DataFree, _ = s.opt.Files.Free(s.opt.DataDir)
	for _, id := range s.links.Others() {
		_, u.LinkFlaps[id] = s.links.Status(id)
	}
	return u
}

// DiskUsage returns the figures of the server's disks, and why it accepts no new volume, if so. It waits for no disk
// that hangs.
func (s *Server) DiskUsage(ctx context.Context) (list []client.DiskStatus, unfit string) {
	list = s.meter.Disks(ctx)
	if len(s.all()) >= datadir.VolumesMax {
		unfit = "too many volumes"
	}
	for _, full := range s.FullDisks() {
		if slices.ContainsFunc(list, func(d client.DiskStatus) bool { return d.JournalBytes > 0 && d.FreeBytes < full.Need }) {
			unfit = "full disk"
		}
	}
	return list, unfit
}

// CopyDisk returns the disk of the local copy, or nil if it lies on none. It does not block.
func (v *Volume) CopyDisk() *client.CopyDisk {
	if c := v.copy(); c.Disk != "" {
		return &client.CopyDisk{Server: v.s.opt.ID.String(), Disk: c.Disk, UsedBytes: c.UsedBytes}
	}
	return nil
}

func (v *Volume) copy() usage.Copy {
	c := usage.Copy{Volume: lifecycleVolume{v}.ID()}
	r := lifecycleVolume{v}.Standing().Roster
	if m, member := r.Member(v.s.opt.ID); member && m.Role == roster.Witness || !member && v.witness || !v.inDataDir() {
		return c
	}
	c.Disk, c.SizeBytes = v.s.diskOf(v.opt.Image), max(v.Size(), v.opt.Size)
	if v.freeSpace != nil {
		c.UsedBytes = max(0, c.SizeBytes-v.freeSpace.Left(c.SizeBytes))
	}
	return c
}

// diskOf is disks.Set.Of, but reads no link on a server with one disk.
func (s *Server) diskOf(handle string) string {
	if !s.disks.Several() && filepath.Dir(handle) == s.opt.imageDir() {
		return disks.Data
	}
	return s.disks.Of(handle)
}

func (s *Server) newMeter() *usage.Meter {
	o := &s.opt
	return usage.New(usage.Options{Server: usageServer{s}, Data: o.DataDir, JournalDir: o.journalHome(), Files: o.Files, Logger: o.Logger,
		Clock: func() time.Duration { return time.Duration(o.Clock()) }})
}

// usageServer implements usage.Server.
type usageServer struct{ *Server }

func (s usageServer) Disks() (list []client.DiskStatus) {
	if s.opt.Door {
		return nil
	}
	draining := s.healer.Profile(s.opt.ID).Draining
	for _, d := range s.disks.Known() {
		st := client.DiskStatus{Name: d.Name, Path: d.Place(), Tags: d.Tags, State: client.DiskOK, Overcommit: s.overcommitOf(&d)}
		switch {
		case d.Err() != nil:
			st.State, st.Reason, st.Next = client.DiskFailed, d.Err().Error(), d.Next
		case d.Draining || draining:
			st.State = client.DiskDraining
		case d.Closed != "":
			st.State, st.Reason = client.DiskClosed, "disk "+d.Name+" takes no new copies: "+d.Closed
		}
		list = append(list, st)
	}
	return list
}

func (s usageServer) Copies() (list []usage.Copy) {
	for _, v := range s.all() {
		list = append(list, v.copy())
	}
	return list
}

func (s usageServer) Measure(st client.DiskStatus) (r usage.Reading, err error) {
	if st.State == client.DiskJournal {
		r.Free, err = s.opt.Files.Free(st.Path)
		r.Store, r.Snapshots = usage.FileSystemOf(st.Path), s.SnapshotSpace().All
		r.Journal = s.journal.DiskBytes() - r.Snapshots
		return r, err
	}
	d, _ := s.disks.Get(st.Name)
	if d.State == disks.Failed {
		return r, errors.New(d.Why)
	}
	r.Store = usage.PoolOf(st.Path)
	if d.Pool.IsZero() {
		r.Store = usage.FileSystemOf(st.Path)
	}
	r.Free, r.Total, r.Reserve = d.FreeBytes, d.TotalBytes, space.ImageReserve(d.TotalBytes)
	for _, e := range s.lifecycle.Removed() {
		if s.diskOf(s.handleOf(&e)) == st.Name {
			r.Removed += healHost{s.Server}.imageBytes(&e)
		}
	}
	return r, nil
}
