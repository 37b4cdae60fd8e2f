package audit

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

// foreignLine returns a line of another cluster's server b. Its numbers count from the present.
func foreignLine(previous, number int64, entry string) []byte {
	now := time.Now().UnixMicro()
	return (&line{stream: "b/ffffffff/c", previous: now + previous, number: now + number, id: "b-1", entry: []byte(entry)}).appendTo(nil)
}

func TestImportedEntriesAreReadOnceAtEveryServer(t *testing.T) {
	var lines []byte
	inLab(t, "b", func(l *lab) {
		l.stop("b")
		l.disks["b"].incarnation = 7
		l.start("b")
		l.run("b", "one", client.OutcomeDone)
		l.run("b", "two", client.OutcomeRefused)
		ends, _ := l.at("b").Ends()
		for _, end := range ends {
			x, _ := l.at("b").Export(end.Stream, 0)
			lines = append(lines, x.Lines...)
		}
	})
	inLab(t, "a b c", func(l *lab) {
		for range 2 {
			if err := l.at("a").Import(l.t.Context(), "north", lines); err != nil {
				l.t.Fatal(err)
			}
		}
		l.at("a").Spread(l.t.Context())
		got := l.read("c", client.AuditQuery{})
		if len(got.Entries) != 2 || wording.AuditPlace(got.Entries[0]) != "north/b" || got.Entries[1].Command != "two" || len(got.Missing) > 0 {
			l.t.Errorf("got %+v", got)
		}
	})
}

func TestExcerptEndsAtAGap(t *testing.T) {
	inLab(t, "a", func(l *lab) {
		const entry = `{"cluster":"first"}`
		now := time.Now().UnixMicro()
		first, second := append(foreignLine(0, 1, entry), foreignLine(1, 2, entry)...), foreignLine(3, 4, entry)
		if err := l.at("a").Import(l.t.Context(), "second", append(bytes.Clone(first), second...)); err != nil {
			l.t.Fatal(err)
		}
		for after, want := range map[int64]Excerpt{0: {now, now + 2, first}, now + 2: {now + 3, now + 4, second}, now + 4: {}} {
			if got, err := l.at("a").Export("b/ffffffff/c", after); err != nil || got.After != want.After || got.Last != want.Last || !bytes.Equal(got.Lines, want.Lines) {
				l.t.Errorf("after %d: got (%d, %d] %s, %v", after, got.After, got.Last, got.Lines, err)
			}
		}
	})
}

func TestImportRefusesMalformedLines(t *testing.T) {
	inLab(t, "a", func(l *lab) {
		for _, bad := range [][]byte{[]byte("text\n"), foreignLine(0, 1, `{}`), foreignLine(0, 1, `{"id":1}`), foreignLine(0, 2*aheadMax.Microseconds(), `{"id":""}`)} {
			if err := l.at("a").Import(l.t.Context(), "north", bad); !errors.Is(err, ErrExcerpt) {
				l.t.Errorf("%s: got %v", bad, err)
			}
		}
	})
}
