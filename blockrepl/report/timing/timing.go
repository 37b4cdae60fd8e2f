// Package timing measures how long each stage on the path of a request takes. The metrics show from it where
// a slow volume spends its time.
package timing

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Times holds the latency histograms and request counters of one volume on this server. Only the goroutine of the
// volume's event loop may call Numbered, Stored, Received and Committed. The other methods are safe for concurrent use.
type Times struct {
	histograms []prometheus.Collector // all histograms that the fields below use, for Collect

	requests                      [Zero + 1]series // latency of local clients' requests, by Kind
	commit, journal, image, apply series
	acks                          *prometheus.HistogramVec // latency of acknowledgements, by server

	reads, writes atomic.Uint64 // count the answered requests of local clients
	read, written atomic.Uint64 // count the bytes that local clients have read and written

	batches batches
}

// Kind is the kind of a client request.
type Kind uint8

// The kinds of requests.
const (
	Read Kind = iota
	Write
	Trim
	Zero
)

// timeBuckets double from 16 µs to 17 s.
var timeBuckets = prometheus.ExponentialBuckets(16e-6, 2, 21)

// New returns empty measurements.
func New() *Times {
	t := &Times{}
	metric := func(name, help string, labels ...string) *prometheus.HistogramVec {
		h := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "blockrepl_" + name, Help: help, Buckets: timeBuckets}, labels)
		t.histograms = append(t.histograms, h)
		return h
	}
	requests := metric("volume_request_seconds", "How long requests of clients here took.", "kind")
	for kind, name := range map[Kind]string{Read: "read", Write: "write", Trim: "trim", Zero: "zero"} {
		t.requests[kind] = newSeries(requests, name)
	}
	fsyncs := metric("volume_fsync_seconds", "How long fsyncs took here, of the journal or the image.", "of")
	t.journal, t.image = newSeries(fsyncs, "journal"), newSeries(fsyncs, "image")
	t.apply = newSeries(metric("volume_apply_seconds", "How long writes to the image took here."))
	t.commit = newSeries(metric("volume_commit_seconds", "Time from when a record got its sequence number until it was durable on every server in sync; on the master."))
	t.acks = metric("server_ack_seconds", "Time from when a record got its sequence number until the server had acknowledged it; on the master.", "server")
	return t
}

// series returns one histogram of a vector. It is created on first use, so that a scrape omits
// stages that never ran.
type series func() prometheus.Observer

func newSeries(h *prometheus.HistogramVec, labels ...string) series {
	return sync.OnceValue(func() prometheus.Observer { return h.WithLabelValues(labels...) })
}

func (s series) observe(took time.Duration) { s().Observe(max(0, took).Seconds()) }

// Answered counts a successful client request and its bytes, and adds its duration to the latency histogram of its
// kind.
func (t *Times) Answered(kind Kind, bytes int64, took time.Duration) {
	t.requests[kind].observe(took)
	if kind == Read {
		t.reads.Add(1)
		t.read.Add(uint64(bytes))
		return
	}
	t.writes.Add(1)
	if kind == Write {
		t.written.Add(uint64(bytes))
	}
}

// batches tracks the uncommitted batches of records to which this server, as master, has given sequence numbers. The
// volume's event loop owns it.
//
// Invariant: the fields last, id and at ascend along list.
type batches struct {
	list  []batch
	epoch record.Epoch
	acked map[record.ServerID]*acks
}

// acks tracks the acknowledgements of one server in one epoch.
type acks struct {
	through record.Seq
	latency series // kept here, because finding a histogram by its label costs more than the observation
}

// batch describes the records that one saved.Store writes to the journal, and when they got their sequence numbers.
type batch struct {
	id    uint64
	first record.Seq
	last  record.Seq
	at    replica.Time
}

// observe records the age of the batch once for each of its records.
func (b batch) observe(h prometheus.Observer, now replica.Time) {
	age := max(0, now.Sub(b.at)).Seconds()
	for range b.last - b.first + 1 {
		h.Observe(age)
	}
}

// batchesMax bounds the uncommitted batches that are tracked. The latency of further batches is not measured.
const batchesMax = 1024

// Numbered starts to measure the latency of the records in s, if this server (self) has given them their sequence
// numbers as the master of epoch.
func (t *Times) Numbered(self record.ServerID, epoch record.Epoch, s *saved.Store, now replica.Time) {
	b := &t.batches
	if epoch != b.epoch {
		*b = batches{epoch: epoch, list: b.list[:0], acked: map[record.ServerID]*acks{}}
	}
	if n := len(s.Records); n > 0 && epoch.Server == self && s.Records[0].Epoch == epoch && len(b.list) < batchesMax {
		b.list = append(b.list, batch{s.ID, s.Records[0].Seq, s.Records[n-1].Seq, now})
	}
}

// Stored records this server's own acknowledgement latency, now that its journal has made the batches through id
// durable.
func (t *Times) Stored(self record.ServerID, id uint64, now replica.Time) {
	for _, b := range t.batches.list {
		if b.id > id {
			return
		}
		t.acknowledged(self, b.last, now)
	}
}

// Received records a peer's acknowledgement latency if m is an acknowledgement in the current epoch. It ignores other
// messages.
func (t *Times) Received(m replica.Received, now replica.Time) {
	if ack, ok := m.Msg.(*wire.Ack); ok && ack.Epoch == t.batches.epoch {
		t.acknowledged(m.Peer, ack.Durable.Seq, now)
	}
}

func (t *Times) acknowledged(server record.ServerID, through record.Seq, now replica.Time) {
	if len(t.batches.list) == 0 {
		return
	}
	a := t.batches.acked[server]
	if a == nil {
		a = &acks{latency: newSeries(t.acks, server.String())}
		t.batches.acked[server] = a
	}
	for _, b := range t.batches.list {
		if b.last > through {
			break
		}
		if b.last > a.through {
			b.observe(a.latency(), now)
		}
	}
	a.through = max(a.through, through)
}

// Committed records the commit latency of the batches through seq.
func (t *Times) Committed(seq record.Seq, now replica.Time) {
	list := t.batches.list
	done := 0
	for ; done < len(list) && list[done].last <= seq; done++ {
		list[done].observe(t.commit(), now)
	}
	if done > 0 {
		t.batches.list = list[:copy(list, list[done:])]
	}
}

// JournalSynced adds the duration of an fsync of the journal to the latency metrics.
func (t *Times) JournalSynced(took time.Duration) { t.journal.observe(took) }

// ImageSynced adds the duration of an fsync of the image to the latency metrics.
func (t *Times) ImageSynced(took time.Duration) { t.image.observe(took) }

// Applied adds the duration of a write to the image to the latency metrics.
func (t *Times) Applied(took time.Duration) { t.apply.observe(took) }

// Requests returns how many reads and how many changes (writes, trims and zeroes) were answered.
func (t *Times) Requests() (reads, writes uint64) { return t.reads.Load(), t.writes.Load() }

// Bytes returns the bytes of the answered reads and writes.
func (t *Times) Bytes() (read, written uint64) { return t.read.Load(), t.written.Load() }

// Collect sends the histograms to ch. The volume label is added only here, because a volume can be renamed.
func (t *Times) Collect(volume string, ch chan<- prometheus.Metric) {
	for _, h := range t.histograms {
		prometheus.WrapCollectorWith(prometheus.Labels{"volume": volume}, h).Collect(ch)
	}
}
