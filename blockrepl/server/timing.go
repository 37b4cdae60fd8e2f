package server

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

// Comes from: each stage on the path of a request. Does: records how long the stage took. Goes to:
// the metrics, which show where a slow volume spends its time.

// times holds the measurements of one volume on this server.
type times struct {
	histograms []prometheus.Collector // all those behind the fields below

	requests                      [OpZero + 1]series // of local clients, by OpKind or opRead; holes count as zeroes
	commit, journal, image, apply series
	acks                          *prometheus.HistogramVec // by server

	reads, writes atomic.Uint64 // requests of local clients
	read, written atomic.Uint64 // their bytes

	batches batches
}

// opRead indexes reads beside the kinds of changes.
const opRead OpKind = 0

// timeBuckets double from 16 µs to 17 s.
var timeBuckets = prometheus.ExponentialBuckets(16e-6, 2, 21)

func newTimes() *times {
	t := &times{}
	metric := func(name, help string, labels ...string) *prometheus.HistogramVec {
		h := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "blockrepl_" + name, Help: help, Buckets: timeBuckets}, labels)
		t.histograms = append(t.histograms, h)
		return h
	}
	requests := metric("volume_request_seconds", "How long requests of clients here took.", "kind")
	for kind, name := range map[OpKind]string{opRead: "read", OpWrite: "write", OpTrim: "trim", OpZero: "zero"} {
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

// answered records a successful client request.
func (t *times) answered(kind OpKind, bytes int64, took time.Duration) {
	if kind == OpHole {
		kind = OpZero
	}
	t.requests[kind].observe(took)
	if kind == opRead {
		t.reads.Add(1)
		t.read.Add(uint64(bytes))
		return
	}
	t.writes.Add(1)
	if kind == OpWrite {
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

// numbered notes a batch that self has numbered in epoch.
func (t *times) numbered(self record.ServerID, epoch record.Epoch, s *saved.Store, now replica.Time) {
	b := &t.batches
	if epoch != b.epoch {
		*b = batches{epoch: epoch, list: b.list[:0], acked: map[record.ServerID]record.Seq{}}
	}
	if n := len(s.Records); n > 0 && epoch.Server == self && s.Records[0].Epoch == epoch && len(b.list) < batchesMax {
		b.list = append(b.list, batch{s.ID, s.Records[0].Seq, s.Records[n-1].Seq, now})
	}
}

// stored notes that this server's journal has the batches through id.
func (t *times) stored(self record.ServerID, id uint64, now replica.Time) {
	for _, b := range t.batches.list {
		if b.id > id {
			return
		}
		t.acknowledged(self, b.last, now)
	}
}

// received records a peer's acknowledgement.
func (t *times) received(m replica.Received, now replica.Time) {
	if ack, ok := m.Msg.(*wire.Ack); ok && ack.Epoch == t.batches.epoch {
		t.acknowledged(m.Peer, ack.Durable.Seq, now)
	}
}

func (t *times) acknowledged(server record.ServerID, through record.Seq, now replica.Time) {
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

// committed records the commit latency of the batches through seq.
func (t *times) committed(seq record.Seq, now replica.Time) {
	list, done := t.batches.list, 0
	for ; done < len(list) && list[done].last <= seq; done++ {
		list[done].observe(t.commit(), now)
	}
	if done > 0 {
		t.batches.list = list[:copy(list, list[done:])]
	}
}
