package timing

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/prometheus/client_golang/prometheus"
)

// observed returns the count and the sum of a histogram.
func observed(t *testing.T, o prometheus.Observer) (uint64, float64) {
	t.Helper()
	reg := prometheus.NewRegistry()
	reg.MustRegister(o.(prometheus.Histogram))
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	h := families[0].Metric[0].Histogram
	return h.GetSampleCount(), h.GetSampleSum()
}

// A batch that is acknowledged in another epoch, twice, or by half is not measured again.
func TestAcknowledgementsAreMeasuredOnce(t *testing.T) {
	a, b := record.MustServerID("a"), record.MustServerID("b")
	epoch := record.Epoch{Counter: 3, Server: a}
	m := New()
	batch := func(id uint64, first, last record.Seq) *saved.Store {
		s := &saved.Store{ID: id}
		for seq := first; seq <= last; seq++ {
			s.Records = append(s.Records, &record.Record{Header: record.Header{Seq: seq, Epoch: epoch}})
		}
		return s
	}
	ack := func(e record.Epoch, seq record.Seq, at replica.Time) {
		m.Received(replica.Received{Peer: b, Msg: &wire.Ack{Epoch: e, Durable: record.Pos{Seq: seq}}}, at)
	}
	counted := func(id record.ServerID) uint64 {
		n, _ := observed(t, m.acks.WithLabelValues(id.String()))
		return n
	}
	const ms = replica.Time(time.Millisecond)
	m.Numbered(a, epoch, batch(1, 5, 7), 1*ms)
	m.Numbered(a, epoch, batch(2, 8, 8), 2*ms)
	ack(record.Epoch{Counter: 2, Server: a}, 8, 3*ms)
	ack(epoch, 6, 3*ms)
	if n := counted(b); n != 0 {
		t.Errorf("%d records of b measured before a batch was whole", n)
	}
	ack(epoch, 7, 4*ms)
	ack(epoch, 7, 5*ms)
	ack(epoch, 8, 6*ms)
	m.Stored(a, 1, 6*ms)
	if n := counted(b); n != 4 {
		t.Errorf("%d records of b measured, want 4", n)
	}
	if n := counted(a); n != 3 {
		t.Errorf("%d records of a measured, want 3", n)
	}
	m.Committed(7, 9*ms)
	if n, sum := observed(t, m.commit()); n != 3 || sum < 0.0239 || sum > 0.0241 {
		t.Errorf("%d commits measured, %v s together, want 3 of 8 ms", n, sum)
	}
	// A slave numbers nothing.
	m.Numbered(b, epoch, batch(3, 9, 9), 10*ms)
	m.Committed(9, 11*ms)
	if n, _ := observed(t, m.commit()); n != 4 {
		t.Errorf("%d commits measured, want 4", n)
	}
}

// Each acknowledgement looked its histogram up by the server's name, which allocated.
func TestAcknowledgementAllocatesNothing(t *testing.T) {
	self := record.MustServerID("first")
	epoch := record.Epoch{Counter: 1, Server: self}
	m := New()
	s := &saved.Store{Records: []*record.Record{{Header: record.Header{Epoch: epoch}}}}
	allocations := testing.AllocsPerRun(100, func() {
		s.ID++
		s.Records[0].Seq++
		m.Numbered(self, epoch, s, 1)
		m.Stored(self, s.ID, 2)
		m.Committed(s.Records[0].Seq, 3)
	})
	if allocations != 0 {
		t.Errorf("%v allocations for each write", allocations)
	}
	if n, _ := observed(t, m.acks.WithLabelValues(self.String())); n != s.ID {
		t.Errorf("%d of %d acknowledgements were measured", n, s.ID)
	}
}
