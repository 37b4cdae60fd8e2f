package writers

import (
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// history feeds records to the two client maps of a server.
type history struct {
	ClientMaps
	last record.Seq
}

func (h *history) add(recs ...*record.Record) {
	for _, rec := range recs {
		h.last++
		rec.Seq = h.last
		if c, ok := ChangeOf(rec); ok {
			h.Add(c, false)
		}
	}
}

// restart applies all records, and keeps only the stored client map.
func (h *history) restart(t *testing.T) {
	h.Apply(h.last, false)
	stored, err := Decode(h.Applied.Encode())
	if err != nil {
		t.Fatal(err)
	}
	h.Begin(stored)
}

func arrives(a Arrival) *record.Record {
	return MarkPayload{Detach: true, Command: new((&Bars{Arrives: &a}).Mark())}.Record()
}

func aWrite() *record.Record { return &record.Record{Header: record.Header{Kind: record.KindWrite}} }

func TestOnlyAWriteOutdatesAView(t *testing.T) {
	attach := func() *record.Record { return MarkPayload{Identity: "vm", Token: 1}.Record() }
	for name, c := range map[string]struct {
		since []*record.Record
		want  bool
	}{
		"nothing":                 {},
		"a write":                 {[]*record.Record{aWrite()}, true},
		"a write, and a new term": {[]*record.Record{aWrite(), record.NewState(record.KindEpoch, nil)}, true},
		"a failover":              {[]*record.Record{record.NewState(record.KindEpoch, nil), record.NewState(record.KindMembers, nil), attach()}, false},
		"a resize":                {[]*record.Record{record.NewResize(1 << 20)}, false},
	} {
		var h history
		h.add(attach(), aWrite())
		second, holder := &MarkPayload{Identity: "vm", Token: 2, View: h.last}, &MarkPayload{Identity: "vm", Token: 1, View: 1}
		h.add(c.since...)
		for _, when := range []string{"before", "after"} {
			if got := h.Numbered.HasOutdatedView(second, h.last); got != c.want {
				t.Errorf("%s, %s a restart: got %t, want %t", name, when, got, c.want)
			}
			if h.Numbered.HasOutdatedView(holder, h.last) {
				t.Errorf("%s, %s a restart: the holder's own write has outdated its view", name, when)
			}
			h.restart(t)
		}
	}
}

func TestSuccessorOutlastsOnlyItsPredecessors(t *testing.T) {
	for name, c := range map[string]struct {
		then MarkPayload
		want bool
	}{
		"the source reconnects": {MarkPayload{Identity: "a", Token: 1, Handshake: Handshake{Time: 9}}, true},
		"a takeover":            {MarkPayload{Identity: "c", Takeover: true}, false},
		"a later successor":     {MarkPayload{Identity: "c", Token: 3}, false},
	} {
		var h history
		opened := Handshake{Time: 2}
		h.add(arrives(Arrival{Identity: "b", Token: 2, Handshake: Handshake{Time: 1}, Successor: true}), arrives(Arrival{Identity: "b", Token: 2, Handshake: opened}))
		h.add(c.then.Record())
		target := Tenure{Identity: "b", Token: 2}
		_, lost := h.Numbered.TakenFrom(target, false)
		if got := h.Numbered.IsSuccessor("b", 2); got != c.want || lost == c.want {
			t.Errorf("%s: it is a successor: %t, and has lost the volume: %t", name, got, lost)
		}
		if c.want && h.Numbered.Overtaken(target, opened, false) {
			t.Errorf("%s: the successor is overtaken", name)
		}
	}
}

func TestClientKeepsItsFirstViewOverAllConnections(t *testing.T) {
	var h history
	h.add(MarkPayload{Identity: "vm", Token: 1}.Record(), arrives(Arrival{Identity: "vm", Token: 2, Handshake: Handshake{Time: 1}}))
	h.add(arrives(Arrival{Identity: "vm", Token: 2, Handshake: Handshake{Time: 1}, View: h.last}), aWrite())
	for i := range int64(2 * arrivalsMax) {
		h.add(arrives(Arrival{Identity: "vm", Token: 2, Handshake: Handshake{Time: 2 + i}, View: h.last}))
	}
	if !h.Numbered.HasOutdatedView(&MarkPayload{Identity: "vm", Token: 2, View: h.last}, h.last) {
		t.Error("a new connection has given the client a new view")
	}
	if h.Numbered.HasOutdatedView(&MarkPayload{Identity: "vm", Token: 3, View: h.last}, h.last) {
		t.Error("the next start has inherited the view")
	}
}
