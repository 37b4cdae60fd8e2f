package standby

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestProofOfAnAbandonedStateHidesNoBreak(t *testing.T) {
	for name, c := range map[string]struct {
		void, unchecked bool
		to              record.Seq
	}{
		"onwards":            {to: 110},
		"back":               {to: 60, unchecked: true},
		"to another history": {to: 110, void: true, unchecked: true},
	} {
		s := &writers.Standby{Has: writers.Moment{Seq: 100, Void: c.void}, Proof: []byte(`{"number":100}`)}
		to := writers.Moment{Seq: c.to, Break: 50}
		if got := isUnchecked(&writers.Standby{Has: to, Proof: proofAfterMove(s, to)}); got != c.unchecked {
			t.Errorf("%s: unchecked is %v, want %v", name, got, c.unchecked)
		}
	}
}

func TestOnlyALaterProofCoversAMendedBackup(t *testing.T) {
	theirs := client.Proof{Number: 20, Differences: []client.Difference{{RightFrom: 20, Mended: time.Unix(5, 0)}}}
	for _, c := range []struct {
		number         uint64
		clock, covered int64
		want           record.Seq
	}{{19, 9, 5, 20}, {20, 4, 0, 20}, {20, 9, 0, 20}, {20, 9, 7, 20}, {21, 9, 0, 20}, {20, 4, 5, 0}, {21, 6, 5, 0}} {
		if got := mendedSince(client.Proof{Number: c.number, Time: time.Unix(c.clock, 0), SourceMended: time.Unix(c.covered, 0)}, theirs); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestStandbyThatWasNeverProvenBecomesOverdue(t *testing.T) {
	now := time.Now()
	for age, want := range map[time.Duration]bool{time.Hour: false, 27 * time.Hour: true} {
		h := sourceProgress{proof: proofState{source: client.Proof{Time: now}, possible: now.Add(-age)}}
		if got := h.describeProof(new(client.Proof), now); (got != "") != want {
			t.Errorf("after %v: got %q", age, got)
		}
	}
}

func TestStoredProofOfAStandbyKeepsItsMeaning(t *testing.T) {
	const proof = `{"time":"2026-12-31T19:14:13Z","number":26,"differences":[{"found":"2026-12-31T19:14:10Z","bytes":4194304,"snapshot":"s","number":9,"first":9}],"source_mended":"2026-12-31T19:14:00Z"}`
	var s writers.Standby
	if err := json.Unmarshal([]byte(`{"phase":"following","has":{"seq":30,"break":27},"proof":`+proof+`}`), &s); err != nil {
		t.Fatal(err)
	}
	p := proofOf(&s)
	if again, err := json.Marshal(p); err != nil || string(again) != proof || !isUnchecked(&s) || p.Differs() || !p.Unmended() {
		t.Errorf("got the state %+v with the proof %s, %v", s.Has, again, err)
	}
}
