package archive

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestBreakCastsDoubtUntilItIsJudged(t *testing.T) {
	baseAt := func(seq record.Seq) BaseName {
		at := record.Pos{Seq: seq, Sum: 1}
		return BaseName{At: at, From: at, Time: 1}
	}
	for name, c := range map[string]struct {
		restored, compared, unjudged record.Seq
		warns                        bool
	}{
		"not yet judged":                  {10, 10, 0, true},
		"judged":                          {10, 20, 0, false},
		"given up":                        {10, 20, 20, true},
		"a later base":                    {20, 10, 0, false},
		"a break of an abandoned history": {20, 20, 30, false},
	} {
		h := &Manifest{Break: 20, Proof: Proof{Base: baseAt(c.compared).name(), Unjudged: c.unjudged}}
		p := &Plan{Base: &Base{BaseName: baseAt(c.restored)}}
		if got := p.Doubt(h); (got != "") != c.warns {
			t.Errorf("%s: got the warning %q", name, got)
		}
	}
}

func TestStoredProofOfAManifestKeepsItsMeaning(t *testing.T) {
	const stored = `"break":24,"proof":{"time":"2026-12-31T19:14:13Z","number":26,"unchecked_bytes":4096,"differences":[` +
		`{"found":"2026-12-31T19:14:10Z","mended":"2026-12-31T19:14:13Z","bytes":4194304,"number":25,"first":21,"right_from":26,"since":"2026-12-31T19:13:15Z"}],` +
		`"serial":"1798744453000000001","base":"b","sum":"18446744073709551615","digest":"7","earliest":8,"unjudged":5,"snapshots":[1798744000000000001]}`
	var h Manifest
	if err := decodeJSON([]byte("{"+stored+"}"), &h); err != nil {
		t.Fatal(err)
	}
	if p := &h.Proof; !p.Matches(record.Pos{Seq: 26, Sum: 1<<64 - 1}, 7) || Doubt(p.Differences, 8, 21) == nil || Doubt(p.Differences, 26, 26) != nil {
		t.Errorf("got %+v", p)
	}
	if again, err := json.Marshal(&h); err != nil || !strings.Contains(string(again), stored) {
		t.Errorf("stored again as %s, %v", again, err)
	}
}
