package resync

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// sectors returns a block with one sector for each letter.
func sectors(letters string) (block []byte) {
	for _, c := range []byte(letters) {
		block = append(block, bytes.Repeat([]byte{c}, voteBytes)...)
	}
	return block
}

func TestEachSectorHasItsOwnVote(t *testing.T) {
	for _, c := range []struct {
		ours, source string
		votes        []string // "!" marks a copy that was outvoted before
		absent       int
		want         verdict
	}{
		{"x", "g", []string{"x", "g", "g"}, 0, verdict{better: sectors("g")}},
		{"g", "x", []string{"g", "x", "g"}, 0, verdict{sourceDamaged: true}},
		{"xg", "gy", []string{"xg", "gy", "gg"}, 0, verdict{better: sectors("gg"), sourceDamaged: true}},
		{"x", "y", []string{"x", "y", "g", "g"}, 0, verdict{better: sectors("g"), sourceDamaged: true}},
		{"x", "y", []string{"x", "y", "z"}, 0, verdict{undecided: true}},
		{"x", "y", []string{"x", "y", "y", "x"}, 0, verdict{undecided: true}},
		{"x", "y", []string{"x", "y"}, 1, verdict{undecided: true}},
		{"x", "y", []string{"x", "y", "y"}, 2, verdict{undecided: true}},
		{"x", "y", []string{"y"}, 0, verdict{undecided: true}},
		{"x", "g", []string{"x!", "g"}, 1, verdict{better: sectors("g")}},
		{"g", "x", []string{"g", "x!"}, 0, verdict{sourceDamaged: true}},
		{"x", "y", []string{"x!", "y!"}, 1, verdict{undecided: true}},
		{"x", "y", []string{"x!", "y", "z"}, 0, verdict{undecided: true}},
		{"g", "x", []string{"g!", "x", "g"}, 0, verdict{sourceDamaged: true}},
	} {
		var votes []vote
		for _, v := range c.votes {
			votes = append(votes, vote{sectors(strings.TrimSuffix(v, "!")), strings.HasSuffix(v, "!")})
		}
		got := judge(sectors(c.ours), sectors(c.source), votes, c.absent)
		if !bytes.Equal(got.better, c.want.better) || got.sourceDamaged != c.want.sourceDamaged || got.undecided != c.want.undecided {
			t.Errorf("%s against %s, votes %v, %d absent: corrects %v, source damaged %v, undecided %v",
				c.ours, c.source, c.votes, c.absent, got.better != nil, got.sourceDamaged, got.undecided)
		}
	}
}

// The master has lost record 42. A slave that has not applied it yet holds the same old bytes.
func TestLaggingOrSilentCopyDoesNotVote(t *testing.T) {
	a, b, c := masters.Server, record.MustServerID("b"), record.MustServerID("c")
	for _, silent := range []bool{false, true} {
		s := newSlave(openImage(t, Block))
		apply(t, s.img, image.Change{Kind: record.KindWrite, Len: 3, Data: []byte("new")})
		rec := record.NewWrite(0, []byte("new"))
		rec.Volume = record.VolumeID{1}
		rec.Seal(masters, record.Pos{Seq: 41}, 1)
		s.records = append(s.records, rec)
		synctest.Test(t, func(t *testing.T) {
			var answers Answers
			old := func(id record.ServerID, applied record.Seq) Transport {
				return newLink(id.String(), func(msg wire.Message) {
					m := zeroes(msg.(*wire.HashQuery), wire.Chunk{Length: Block, Zero: true})
					if m.Applied = applied; id == a || !silent {
						answers.Deliver(m.ID, m)
					}
				})
			}
			r := &Verification{Volume: s, Image: s.img, Answers: &answers, Epoch: masters, Repair: true, Self: b, Source: old(a, 42),
				Voters: []record.ServerID{a, b, c}, LinkTo: func(id record.ServerID) Transport { return old(id, 41) },
				Work: (&Works{Clock: now}).Begin("verify", Block), Log: slog.New(slog.DiscardHandler)}
			if d, err := r.Run(t.Context()); err != nil || d.Repaired != 0 || d.Undecided != Block || len(d.Absent) != 1 {
				t.Errorf("silent %v: found %+v, %v", silent, d, err)
			}
		})
	}
}
