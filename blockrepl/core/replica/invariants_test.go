package replica

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

func TestCheckInvariantsNamesTheBrokenOne(t *testing.T) {
	for _, tc := range []struct {
		server, want string
		corrupt      func(r *Replica)
	}{
		{"a", "durable <= last", func(r *Replica) { r.durable++ }},
		{"a", "applyTo <= commit", func(r *Replica) { r.commit-- }},
		{"a", "must have promised no newer one", func(r *Replica) { r.hard.Promised.Counter++ }},
		{"a", "must have acknowledged the last committed record", func(r *Replica) { r.peers[0].durable-- }},
		{"a", "writes must wait for", func(r *Replica) { r.master.waitsFor = r.master.waitsFor[1:] }},
		{"a", "has a connection", func(r *Replica) { r.attachments[0].conns = nil }},
		{"a", "a peer without a link must have no", func(r *Replica) { r.peers[1].session = 0 }},
		{"b", "the master is in sync", func(r *Replica) { r.hard.State.InSync = r.hard.State.InSync[1:] }},
		{"b", "only durable records", func(r *Replica) { r.slave.acked++ }},
		{"b", "later than now", func(r *Replica) { r.peers[0].lastHeard = r.now + 1 }},
		{"b", "epochStart <= forwardCutoff", func(r *Replica) { r.slave.epochStart = r.slave.forwardCutoff + 1 }},
		{"a", "one live attachment", func(r *Replica) { r.attachments = append(r.attachments, r.attachments[0]) }},
		{"b", "only while Hard.Resync is set", func(r *Replica) { r.resync.running = true }},
	} {
		c := three(t, roster.Suspend)
		a := c.node("a")
		a.write(a.open("db1", 0), 0, "x")
		c.run()
		r := c.node(tc.server).r
		tc.corrupt(r)
		if err := r.CheckInvariants(); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: got %v, want %q", tc.server, err, tc.want)
		}
	}
}
