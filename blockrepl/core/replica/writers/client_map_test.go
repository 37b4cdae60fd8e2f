package writers

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Whatever the identities are, the table as JSON is within its bound, and its own count
// of it no lower. The newest are kept.
func TestClientMapIsBoundedAsJSON(t *testing.T) {
	for name, c := range map[string]struct {
		text string
		want int // entries
	}{
		"letters":       {strings.Repeat("a", 120), entriesMax},
		"markup":        {strings.Repeat("<", 120), 1 << 20 / 900},
		"control":       {strings.Repeat("\x01", 250), 1 << 20 / 1700},
		"accents":       {strings.Repeat("é", 120), 1 << 20 / 1700},
		"no UTF-8":      {strings.Repeat("\xff", 200), 1},
		"lines":         {strings.Repeat("\u2028", 80), 1 << 20 / 1700},
		"longer":        {strings.Repeat("ab", identityMax), 1},
		"cut in a rune": {strings.Repeat("\u2028", identityMax), 1},
	} {
		t.Run(name, func(t *testing.T) {
			var tab ClientMap
			id := record.MustServerID("server-8")
			const top = math.MaxUint64
			for i := range uint64(entriesMax + 10) {
				rec := MarkPayload{Identity: fmt.Sprintf("%06d", i) + c.text, Token: top - i}.Record()
				rec.Volume, rec.Origin = record.VolumeID{1}, id
				rec.Seal(record.Epoch{Counter: top, Server: id}, record.Pos{Seq: top - entriesMax - 20 + record.Seq(i)}, 0)
				change, _ := ChangeOf(rec)
				tab.Apply(&change, i%2 == 0)
			}
			b := tab.Encode()
			if n := len(b); n > tab.size() || n > bytesMax {
				t.Errorf("%d bytes of JSON, counted %d, the bound is %d", n, tab.size(), bytesMax)
			}
			if n := len(tab.Entries); n < c.want || n > entriesMax {
				t.Errorf("%d entries, want at least %d", n, c.want)
			}
			if _, found := tab.find(tab.Entries[len(tab.Entries)-1].Identity); !found || !strings.HasPrefix(tab.Entries[len(tab.Entries)-1].Identity, fmt.Sprintf("%06d", entriesMax+9)) {
				t.Error("the newest is not there")
			}
			counted := tab.size()
			if tab.bytes = 0; tab.size() != counted {
				t.Errorf("counted %d on the way, %d at the end", counted, tab.size())
			}
			again, err := Decode(b)
			if err != nil {
				t.Fatal(err)
			}
			if string(again.Encode()) != string(b) {
				t.Error("the table is another after its way through JSON")
			}
		})
	}
}

// A client from before a rollback must not resume with its cached state. It reconnects with its last token,
// whereas a restarted client has a newer one.
func TestRollbackEndsEveryAttachmentPermanently(t *testing.T) {
	const hour = 3600 * uint64(1e9)
	now := uint64(1800000000) * 1e9
	tab := ClientMap{Entries: []Entry{
		{Identity: "clock", Gen: 1, Token: now - hour, Attached: true},
		{Identity: "counts", Gen: 2, Token: 7, Attached: true},
		{Identity: "none", Gen: 3, Attached: true},
	}}
	change := func(seq record.Seq, b Command) {
		rec := MarkPayload{Detach: true, Command: &b}.Record()
		rec.Volume = record.VolumeID{1}
		rec.Seal(record.Epoch{Counter: 1, Server: record.MustServerID("a")}, record.Pos{Seq: seq - 1}, int64(now))
		c, _ := ChangeOf(rec)
		tab.Apply(&c, false)
	}
	change(10, Command{Name: "before", RollbackTo: 5})
	for name, want := range map[string]uint64{"clock": now, "counts": 8, "none": 0} {
		if got := tab.Token(name); got != want {
			t.Errorf("token of %s: %d, want %d", name, got, want)
		}
	}
	if h := tab.Holder(); h != nil {
		t.Errorf("%s is attached", h.Identity)
	}
	if tab.Rollback == nil || *tab.Rollback != (Rollback{Name: "before", To: 5}) {
		t.Errorf("the way back is %+v", tab.Rollback)
	}
	change(11, Command{Name: "again", RollbackTo: 10})
	change(12, Command{Name: "before", Done: true})
	if tab.Rollback == nil || *tab.Rollback != (Rollback{Name: "again", To: 10, Mixed: true}) {
		t.Errorf("the second way back is %+v", tab.Rollback)
	}
	if change(13, tab.Rollback.End()); tab.Rollback != nil {
		t.Errorf("the way back continues: %+v", tab.Rollback)
	}
}

func TestTakeoverUnderTheHoldersNameDisplacesIt(t *testing.T) {
	a, b := record.MustServerID("a"), record.MustServerID("b")
	holder := &Entry{Identity: "db", Server: a, Token: 5, Route: 7, Attached: true}
	for _, c := range []struct {
		about   string
		m       MarkPayload
		through record.ServerID
		want    bool
	}{
		{"another name", MarkPayload{Identity: "web"}, a, true},
		{"a detach", MarkPayload{Detach: true}, a, false},
		{"a reconnect", MarkPayload{Identity: "db", Token: 6, Route: 8}, b, false},
		{"a door that repeats its attach", MarkPayload{Identity: "db", Token: 5, Route: 7, Takeover: true}, b, false},
		{"a takeover through a door", MarkPayload{Identity: "db", Token: 5, Route: 8, Takeover: true}, a, true},
		{"a takeover through another server", MarkPayload{Identity: "db", Token: 5, Takeover: true}, b, true},
		{"a takeover with a new token", MarkPayload{Identity: "db", Token: 6, Takeover: true}, a, true},
	} {
		if got := c.m.Displaces(holder, c.through); got != c.want {
			t.Errorf("%s: got %v", c.about, got)
		}
	}
}
