package blockrepl

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: timing.go, journal, ring and links. Does: gives what was measured as plain figures.
// Goes to: the metrics of package admin.

// CollectTimings sends the volume's latency histograms to ch. The volume label is added only here,
// because a volume can be renamed.
func (v *Volume) CollectTimings(ch chan<- prometheus.Metric) {
	for _, h := range v.times.histograms {
		prometheus.WrapCollectorWith(prometheus.Labels{"volume": v.Name()}, h).Collect(ch)
	}
}

// Traffic is how many bytes clients here have read and written, and how many were sent to servers
// in resync.
func (v *Volume) Traffic() (read, written, resynced uint64) {
	return v.times.read.Load(), v.times.written.Load(), v.answer.Sent()
}

// Requests is how many reads and changes of clients here were answered.
func (v *Volume) Requests() (reads, writes uint64) {
	return v.times.reads.Load(), v.times.writes.Load()
}

// Usage is what a server's volumes take together.
type Usage struct {
	Up          time.Duration // since the server's start
	DataFree    int64         // in the file system of the data directory; 0 where nobody can tell
	RingBytes   int64         // memory for recent records
	JournalFree int64         // what the journal may still promise
	JournalDisk int64
	LinkFlaps   map[record.ServerID]uint64 // links that broke soon after they were up, by the other server
}

// Usage gives the figures of now. The server must have been started.
func (s *Server) Usage() Usage {
	u := Usage{Up: s.opt.Clock().Sub(s.began), RingBytes: s.ring.Used(), JournalFree: s.journal.Free(), JournalDisk: s.journal.DiskBytes(), LinkFlaps: map[record.ServerID]uint64{}}
	u.DataFree, _ = s.opt.Files.Free(s.opt.DataDir)
	for _, id := range s.links.Others() {
		_, u.LinkFlaps[id] = s.links.Status(id)
	}
	return u
}
