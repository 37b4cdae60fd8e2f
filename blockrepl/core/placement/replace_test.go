package placement

import (
	"math/rand/v2"
	"testing"
)

// The volume has copies on a and c, which need the tag ssd and 10 bytes, and a witness on w. Server c leaves.
func TestReplace(t *testing.T) {
	lost, drained := Leaver{ID: "c", Lost: true}, Leaver{ID: "c", Votes: true}
	for _, k := range []struct {
		name, servers string
		m             Leaver
		want          string
	}{
		{"another server comes first", "w ssd; d ssd", lost, "c to d"},
		{"also a busy one", "w ssd; d ssd busy", lost, ErrBusy.Error()},
		{"a lost copy swaps with the witness", "w ssd; d", lost, "c to w"},
		{"even if no server can take the vote", "w ssd", lost, "c to w"},
		{"when the witness has a turn", "w ssd busy", lost, ErrBusy.Error()},
		{"and space", "w ssd used=91; d", lost, "no other server fits: no tag ssd (d), too little space (w)"},
		{"the witness makes way for a copy that votes", "w ssd; d", drained, "w to d"},
		{"a copy in sync never swaps", "w ssd", drained, "no other server fits: needed as the witness (w)"},
		{"an avoided server comes after a worse one", "w; d ssd avoid zone=s; e ssd", lost, "c to e"},
		{"and after the witness", "w ssd; d ssd avoid", lost, "c to w"},
		{"but is better than none", "w; d ssd avoid", lost, "c to d"},
		{"former copies are named where they matter", "w kept; d ssd used=91 kept; e ssd draining kept", lost,
			"no other server fits: too little space beside former copies or removed volumes (d), draining (e), no tag ssd (w)"},
	} {
		v := Volume{DataBytes: 10, Tags: []string{"ssd"}, Copies: []string{"a", "c"}, Witnesses: []string{"w"}}
		step, err := v.Replace(parseServers("a ssd; c ssd; "+k.servers), k.m, rand.New(rand.NewPCG(1, 1)))
		got := step.From + " to " + step.To
		if err != nil {
			got = err.Error()
		}
		if got != k.want {
			t.Errorf("%s: got %q, want %q", k.name, got, k.want)
		}
	}
}
