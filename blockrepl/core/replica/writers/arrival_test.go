package writers

import (
	"fmt"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// afterMarks applies marks, in their stored form, and stores and loads the client map after each.
func afterMarks(t *testing.T, shared bool, marks ...string) (clients ClientMap) {
	t.Helper()
	for _, mark := range marks {
		rec := record.NewState(record.KindMark, []byte(mark))
		rec.Volume, rec.Origin = record.VolumeID{1}, record.MustServerID("a")
		rec.Seal(record.Epoch{Counter: 1, Server: rec.Origin}, record.Pos{Seq: clients.AsOf}, 1e18)
		change, _ := ChangeOf(rec)
		clients.Apply(&change, shared)
		var err error
		if clients, err = Decode(clients.Encode()); err != nil {
			t.Fatal(err)
		}
	}
	return clients
}

func arrivalMark(verb, identity string, token uint64, opened int) string {
	return fmt.Sprintf(`{"detach":true,"bookmark":{"name":"","done":true,"bars":{%q:{"identity":%q,"token":%d,"handshake":{"time":%d}}}}}`, verb, identity, token, opened)
}

func TestArrivalIsShutOutLikeAWriter(t *testing.T) {
	const (
		takeover = `{"identity":"other","takeover":true}`
		visitor  = `{"identity":"other"}`
		rollback = `{"detach":true,"bookmark":{"name":"undo","back":1}}`
	)
	for _, c := range []struct {
		name    string
		token   uint64
		shared  bool
		then    []string
		shutOut bool
	}{
		{"takeover", 0, false, []string{takeover}, true},
		{"takeover, with a token", 7, false, []string{takeover}, true},
		{"takeover under the same name", 0, false, []string{`{"identity":"vm","token":3,"takeover":true}`}, true},
		{"clients without a token take turns", 0, false, []string{visitor, takeover}, false},
		{"visitor, with a token", 7, false, []string{visitor}, true},
		{"shared volume", 7, true, []string{takeover}, false},
		{"rollback", 7, false, []string{rollback}, true},
		{"clean departure", 0, false, []string{arrivalMark("departs", "vm", 0, 5), takeover}, false},
		{"the source of a migration departs", 0, false, []string{arrivalMark("departs", "vm", 0, 4), takeover}, true},
		{"the source attaches", 7, false, []string{`{"identity":"vm","token":6}`}, false},
		{"the source attaches before a takeover", 7, false, []string{`{"identity":"vm","token":6}`, takeover}, true},
		{"the client attaches", 7, false, []string{`{"identity":"vm","token":7}`}, false},
	} {
		clients := afterMarks(t, c.shared, append([]string{arrivalMark("arrives", "vm", c.token, 5)}, c.then...)...)
		isShutOut := func(token uint64) bool {
			if token == 0 {
				return clients.IsBarred("vm")
			}
			_, lost := clients.TakenFrom(Tenure{Identity: "vm", Token: token}, c.shared)
			return lost || token < clients.Token("vm")
		}
		if got := isShutOut(c.token); got != c.shutOut {
			t.Errorf("%s: shut out: got %v, want %v", c.name, got, c.shutOut)
		}
		if next := clients.HighestToken("vm") + 1; isShutOut(next) {
			t.Errorf("%s: the next start, with token %d, is shut out", c.name, next)
		}
	}
}

func TestArrivalAfterItsOwnAttachIsIgnored(t *testing.T) {
	clients := afterMarks(t, false, `{"identity":"vm","handshake":{"time":5}}`, arrivalMark("arrives", "vm", 0, 5), arrivalMark("arrives", "vm", 0, 6))
	if got, want := string(clients.Encode()), `"Arrivals":[{"identity":"vm","handshake":{"time":6}}]`; !strings.Contains(got, want) {
		t.Errorf("got %s, want %s in it", got, want)
	}
}

func TestArrivalsAreBounded(t *testing.T) {
	var marks []string
	for i := range arrivalsMax + 1 {
		marks = append(marks, arrivalMark("arrives", fmt.Sprint("vm", i), 0, 1))
	}
	if got := afterMarks(t, false, marks...).Arrivals; len(got) != arrivalsMax || got[0].Identity != "vm1" {
		t.Errorf("got %v, want the newest %d", got, arrivalsMax)
	}
}
