package archive_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestBreakCastsDoubtUntilItIsJudged(t *testing.T) {
	baseAt := func(seq record.Seq) archive.BaseName {
		at := record.Pos{Seq: seq, Sum: 1}
		return archive.BaseName{At: at, From: at, Time: 1}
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
		h := &archive.Manifest{Break: 20, Proof: archive.Proof{Base: baseAt(c.compared).ObjectName(), Unjudged: c.unjudged}}
		p := &restore.Plan{Base: &archive.Base{BaseName: baseAt(c.restored)}}
		if got := p.Doubt(h); (got != "") != c.warns {
			t.Errorf("%s: got the warning %q", name, got)
		}
	}
}

func TestStoredProofOfAManifestKeepsItsMeaning(t *testing.T) {
	const stored = `"break":24,"proof":{"time":"2026-12-31T19:14:13Z","number":26,"unchecked_bytes":4096,"differences":[` +
		`{"found":"2026-12-31T19:14:10Z","mended":"2026-12-31T19:14:13Z","bytes":4194304,"number":25,"first":21,"right_from":26,"since":"2026-12-31T19:13:15Z"}],` +
		`"serial":"1798744453000000001","base":"b","sum":"18446744073709551615","digest":"7","earliest":8,"unjudged":5,"snapshots":[1798744000000000001]}`
	var h archive.Manifest
	if err := archive.DecodeJSON([]byte("{"+stored+"}"), &h); err != nil {
		t.Fatal(err)
	}
	if p := &h.Proof; !p.Matches(record.Pos{Seq: 26, Sum: 1<<64 - 1}, 7) || archive.Doubt(p.Differences, 8, 21) == nil || archive.Doubt(p.Differences, 26, 26) != nil {
		t.Errorf("got %+v", p)
	}
	if again, err := json.Marshal(&h); err != nil || !strings.Contains(string(again), stored) {
		t.Errorf("stored again as %s, %v", again, err)
	}
}

func TestProofForgetsNoWrongMoment(t *testing.T) {
	var p archive.Proof
	note := func(base, seq record.Seq, differing ...int64) {
		p.NoteVolume(archive.BaseName{At: record.Pos{Seq: base}}, record.Pos{Seq: seq}, &archive.Comparison{Differing: differing}, time.Unix(int64(seq), 0))
	}
	note(10, 12)
	note(10, 20, 0)
	if note(10, 21); !p.Differs() {
		t.Error("the difference has ended without a new base")
	}
	note(25, 27)
	for seq, want := range map[record.Seq]bool{12: false, 13: true, 24: true, 25: false} {
		if got := archive.Doubt(p.Differences, seq, seq) != nil; got != want {
			t.Errorf("number %d is in doubt: %v, want %v", seq, got, want)
		}
	}
	for seq := record.Seq(30); seq < 500; seq += 10 {
		note(seq, seq, 0)
		note(seq+5, seq+5)
	}
	if len(p.Differences) != archive.DifferencesMax || archive.Doubt(p.Differences, 10, 13) == nil || slices.ContainsFunc(p.Differences, client.Difference.IsOpen) {
		t.Errorf("got %v", p.Differences)
	}
}
