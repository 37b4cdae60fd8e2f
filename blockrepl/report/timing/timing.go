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

// Times holds the measurements of one volume on this server. Numbered, Stored, Received and
// Committed belong to the volume's loop; the other methods are safe for concurrent use.
type Times struct {
	histograms []prometheus.Collector // all those behind the fields below

	requests                      [Zero + 1]series // of local clients, by Kind
	commit, journal, image, apply series
	acks                          *prometheus.HistogramVec // by server

	reads, writes atomic.Uint64 // requests of local clients
	read, written atomic.Uint64 // their bytes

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
	t.commit = newSeries(metric("volume_commit_seconds", "From a record's number until it was durable on every server in sync; on the master."))
	t.acks = metric("server_ack_seconds", "From a record's number until the server had acknowledged it; on the master.", "server")
	return t
}

// series returns one histogram of a vector. It is created on first use, so that a scrape omits
// stages that never ran.
type series func() prometheus.Observer

func newSeries(h *prometheus.HistogramVec, labels ...string) series {
	return sync.OnceValue(func() prometheus.Observer { return h.WithLabelValues(labels...) })
}

func (s series) observe(took time.Duration) { s().Observe(max(0, took).Seconds()) }

// Answered records a successful client request.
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

// batches tracks the uncommitted batches that this server numbered as master. It is owned by the loop.
//
// Invariant: last, id and at ascend.
type batches struct {
	list  []batch
	epoch record.Epoch
	acked map[record.ServerID]record.Seq
}

// batch is the records of one Store.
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

// batchesMax bounds the tracked batches; further ones are not measured.
const batchesMax = 1024

// Numbered notes a batch that self has numbered in epoch.
func (t *Times) Numbered(self record.ServerID, epoch record.Epoch, s *saved.Store, now replica.Time) {
	b := &t.batches
	if epoch != b.epoch {
		*b = batches{epoch: epoch, list: b.list[:0], acked: map[record.ServerID]record.Seq{}}
	}
	if n := len(s.Records); n > 0 && epoch.Server == self && s.Records[0].Epoch == epoch && len(b.list) < batchesMax {
		b.list = append(b.list, batch{s.ID, s.Records[0].Seq, s.Records[n-1].Seq, now})
	}
}

// Stored notes that this server's journal has the batches through id.
func (t *Times) Stored(self record.ServerID, id uint64, now replica.Time) {
	for _, b := range t.batches.list {
		if b.id > id {
			return
		}
		t.acknowledged(self, b.last, now)
	}
}

// Received records a peer's acknowledgement.
func (t *Times) Received(m replica.Received, now replica.Time) {
	if ack, ok := m.Msg.(*wire.Ack); ok && ack.Epoch == t.batches.epoch {
		t.acknowledged(m.Peer, ack.Durable.Seq, now)
	}
}

func (t *Times) acknowledged(server record.ServerID, through record.Seq, now replica.Time) {
	before := t.batches.acked[server]
	if through <= before || len(t.batches.list) == 0 {
		return
	}
	for _, b := range t.batches.list {
		if b.last > through {
			break
		}
		if b.last > before {
			b.observe(t.acks.WithLabelValues(server.String()), now)
		}
	}
	t.batches.acked[server] = through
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

// JournalSynced records an fsync of the journal.
func (t *Times) JournalSynced(took time.Duration) { t.journal.observe(took) }

// ImageSynced records an fsync of the image.
func (t *Times) ImageSynced(took time.Duration) { t.image.observe(took) }

// Applied records a write to the image.
func (t *Times) Applied(took time.Duration) { t.apply.observe(took) }

// Requests returns the number of answered reads and changes.
func (t *Times) Requests() (reads, writes uint64) { return t.reads.Load(), t.writes.Load() }

// Bytes returns the bytes of the answered reads and writes.
func (t *Times) Bytes() (read, written uint64) { return t.read.Load(), t.written.Load() }

// Collect sends the histograms to ch. The volume label is added only here, because a volume can be renamed.
func (t *Times) Collect(volume string, ch chan<- prometheus.Metric) {
	for _, h := range t.histograms {
		prometheus.WrapCollectorWith(prometheus.Labels{"volume": volume}, h).Collect(ch)
	}
}
