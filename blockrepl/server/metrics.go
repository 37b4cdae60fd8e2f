package server

import (
	"os"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package timing, the journal, the ring and the links. Does: exposes their measurements. Goes to: the
// metrics of package admin.

// CollectTimings sends the volume's latency histograms to ch.
func (v *Volume) CollectTimings(ch chan<- prometheus.Metric) {
	v.times.Collect(v.Name(), ch)
}

// Traffic returns the bytes read and written by local clients, and the bytes sent for resyncs.
func (v *Volume) Traffic() (read, written, resynced uint64) {
	read, written = v.times.Bytes()
	return read, written, v.transfers.answerer.Sent()
}

// Cloned returns the bytes that the image took from the journal without writing them again.
func (v *Volume) Cloned() uint64 {
	if v.img == nil {
		return 0
	}
	return uint64(v.img.Cloned())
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
