package detour

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Queue describes a relay's link to a target.
type Queue struct {
	Up     bool
	Unsent int64 // bytes that wait
	Rate   int64 // bytes a second; 0: unknown
}

// Declines reports whether the sender, where bytes wait for so long, had better reach the target itself.
func (q Queue) Declines(wait time.Duration) bool {
	return !q.Up || q.Unsent > declineBytes || Takes(q.Unsent, q.Rate) > declineSlack+declineTimes*wait
}

// Pass returns the message with which a relay passes the records of m on to one target. The caller passes it to Release
// once it is written. If the master had better send the records itself, Pass returns the message that tells it so.
// m has at least one record.
func Pass(m *wire.PassOn, to record.ServerID, q Queue) (*wire.Passed, *wire.Missed) {
	if q.Declines(time.Duration(m.Wait)) {
		return nil, &wire.Missed{Epoch: m.Epoch, To: to, First: m.Records[0].Seq}
	}
	for _, rec := range m.Records {
		rec.Hold()
	}
	return &wire.Passed{Epoch: m.Epoch, Records: m.Records}, nil
}

// Release ends the holds on the records of a message from Router.Route or Pass. It ignores all other messages.
func Release(m wire.Message) {
	var recs []*record.Record
	switch m := m.(type) {
	case *wire.PassOn:
		recs = m.Records
	case *wire.Passed:
		recs = m.Records
	}
	for _, rec := range recs {
		rec.Release()
	}
}

// Takes returns how long a link needs for so many bytes, or 0 if its rate is unknown.
func Takes(bytes, rate int64) time.Duration {
	if rate <= 0 {
		return 0
	}
	return time.Duration(float64(bytes) / float64(rate) * float64(time.Second))
}

func span(recs []*record.Record) (first, last record.Seq) { return recs[0].Seq, recs[len(recs)-1].Seq }

func bytesOf(recs []*record.Record) (n int64) {
	for _, rec := range recs {
		n += int64(len(rec.Raw))
	}
	return n
}
