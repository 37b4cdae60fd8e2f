package scrub

import (
	"context"
	"log/slog"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// released plays a master of 0.4.0 that answers every request with one body.
type released struct {
	unlinked
	s            *Scrubber
	asked, reply string
}

func (r *released) Link(record.ServerID) Transport { return r }
func (r *released) Peer() record.ServerID          { return master }
func (r *released) Can(wire.Capability) bool       { return false }
func (r *released) Done() <-chan struct{}          { return nil }

func (r *released) Send(_ uint64, m wire.Message) {
	q := m.(*wire.Scrub)
	r.asked = string(q.Body)
	r.s.Receive(r, &wire.Scrub{ID: q.ID, Reply: true, Body: []byte(r.reply)})
}

func TestRoutesKeepTheFormOfTheRelease(t *testing.T) {
	r := new(released)
	r.s = New(Options{Jobs: jobs.New(slog.New(slog.DiscardHandler)), Self: slave, Volume: r})
	ctx, q := context.Background(), query{record.Extent{Hi: 2}, 7}
	const span = `"range":{"Lo":0,"Hi":2},"number":7`
	check := func(asked string, ok bool, err error) {
		t.Helper()
		if r.asked != asked || !ok {
			t.Errorf("asked %s, want %s; the answer %s gave %v", r.asked, asked, r.reply, err)
		}
	}

	r.reply = `{"low":1,"high":2,"data":"eHk=","conditions":"AA=="}`
	got, err := fetchRoute.call(ctx, r.s, master, fetch{q, 5})
	check(`{"do":"fetch",`+span+`,"bookmark":5}`, err == nil && string(got.Data) == "xy" && got.High == 2, err)

	r.reply = `{"digest":9,"doubtful":true,"damaged":[{"Lo":0,"Hi":2}]}`
	read, err := readRoute.call(ctx, r.s, master, reading{query: q, Agreed: true})
	check(`{"do":"read",`+span+`,"agreed":true}`, err == nil && read.Digest == 9 && read.Doubtful && len(read.Damaged) == 1, err)

	r.reply = `{"conditions":"AA==","hashes":"AA=="}`
	_, err = ballotRoute.call(ctx, r.s, master, q)
	check(`{"do":"ballot",`+span+`}`, err != nil, err) // one hash has eight bytes

	r.reply = `{"err":"it is busy"}`
	_, err = settleRoute.call(ctx, r.s, master, settlement{query: q, Decided: repair.Set{q.Range}})
	check(`{"do":"settle",`+span+`,"decided":[{"Lo":0,"Hi":2}]}`, err != nil && err.Error() == "it is busy", err)
}
