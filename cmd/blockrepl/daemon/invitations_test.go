package daemon

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestInvitationWorksOnceAndExpires(t *testing.T) {
	now := time.Now()
	var list invitations
	invite := func(server, secret string) {
		proof := sha256.Sum256([]byte(secret))
		if err := list.add(client.InviteRequest{Server: server, Keys: "keys", Proof: proof[:], ValidSeconds: 60}, origin{}, now); err != nil {
			t.Fatal(err)
		}
	}
	invite("d", "old")
	invite("d", "1")
	invite("e", "2")
	full := errors.New("the disk is full")
	for _, tt := range []struct {
		name, secret string
		after        time.Duration
		fails        error
		want         string // of the error; "": it works
	}{
		{"a stranger's", "3", 0, nil, "no invitation"},
		{"nothing", "", 0, nil, "no invitation"},
		{"that of an earlier invitation", "old", 0, nil, "no invitation"},
		{"one with which joining fails", "1", time.Second, full, "the disk is full"},
		{"the same again", "1", 2 * time.Second, nil, ""},
		{"a used one", "1", 3 * time.Second, nil, "for server d was used 1s ago, and works once"},
		{"an expired one", "2", 61 * time.Second, nil, "for server e expired 1s ago"},
	} {
		keys := ""
		err := list.redeem([]byte(tt.secret), now.Add(tt.after), func(q *invitation) error { keys = q.Keys; return tt.fails })
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) || err == nil && keys == "" {
			t.Errorf("%s: %v with keys %q, want %q", tt.name, err, keys, tt.want)
		}
	}
	for _, i := range list.list {
		if i.Keys != "" {
			t.Errorf("the keys of server %s are still there", i.Server)
		}
	}
	for n := range 2 * invitationsMax {
		invite(fmt.Sprint("s", n), fmt.Sprint(n))
	}
	if len(list.list) != invitationsMax {
		t.Errorf("%d invitations are kept, want %d", len(list.list), invitationsMax)
	}
}

// An invitation was lost when the server that had made it started again.
func TestInvitationOutlivesARestart(t *testing.T) {
	dir, now, log := t.TempDir(), time.Now(), slog.New(slog.DiscardHandler)
	start := func(after time.Duration) *invitations {
		i := new(invitations)
		i.open(dir, now.Add(after), log)
		return i
	}
	first := start(0)
	for _, server := range []string{"d", "e"} {
		proof := sha256.Sum256([]byte(server))
		if err := first.add(client.InviteRequest{Server: server, Keys: "keys of " + server, Proof: proof[:], ValidSeconds: 3600}, origin{}, now); err != nil {
			t.Fatal(err)
		}
	}
	if st, err := os.Stat(filepath.Join(dir, "invitations")); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("the file with the keys: %v, %v", st, err)
	}
	take := func(i *invitations, server string, after time.Duration) (keys string, err error) {
		err = i.redeem([]byte(server), now.Add(after), func(q *invitation) error { keys = q.Keys; return nil })
		return keys, err
	}
	if keys, err := take(start(time.Minute), "d", time.Minute); err != nil || keys != "keys of d" {
		t.Errorf("after a restart it gives %q, %v", keys, err)
	}
	if _, err := take(start(2*time.Minute), "d", 2*time.Minute); err == nil || !strings.Contains(err.Error(), "works once") {
		t.Errorf("after another restart it works again: %v", err)
	}
	if _, err := take(start(2*time.Hour), "e", 2*time.Hour); err == nil || !strings.Contains(err.Error(), "expired") {
		t.Errorf("after its end: %v", err)
	}
}

// Bug: used invitations displaced an open one, and a start dropped a file with large keys.
func TestOpenInvitationOutlivesManyLargeAndUsedOnes(t *testing.T) {
	dir, now, log := t.TempDir(), time.Now(), slog.New(slog.DiscardHandler)
	list := new(invitations)
	list.open(dir, now, log)
	accept := func(*invitation) error { return nil }
	for n := range invitationsMax + 1 {
		server := fmt.Sprint("s", n)
		proof := sha256.Sum256([]byte(server))
		err := list.add(client.InviteRequest{Server: server, Keys: strings.Repeat("k", 40<<10), Proof: proof[:], ValidSeconds: 3600}, origin{}, now)
		if err == nil && n == 1 {
			err = list.redeem([]byte(server), now, accept)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	restarted := new(invitations)
	restarted.open(dir, now, log)
	if err := restarted.redeem([]byte("s0"), now, accept); err != nil {
		t.Error(err)
	}
}

func TestStoredInviterIsRead(t *testing.T) {
	const stored = `[{"server":"d","ends":"2026-01-01T00:00:00Z"},{"server":"e","ends":"2026-01-01T00:00:00Z","inviter":"AQID"}]`
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "invitations"), []byte(stored), 0o600); err != nil {
		t.Fatal(err)
	}
	var i invitations
	i.open(dir, time.Now(), slog.New(slog.DiscardHandler))
	if len(i.list) != 2 || i.list[0].Inviter != nil || string(i.list[1].Inviter) != "\x01\x02\x03" {
		t.Errorf("got %+v", i.list)
	}
}

func TestOnlyALaterRevocationEndsAnInvitation(t *testing.T) {
	sent := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for stored, want := range map[string]bool{`{}`: true, `{"departure":"2026-01-01T00:01:00Z"}`: false} {
		v := invitation{InviteRequest: client.InviteRequest{ValidSeconds: 3600}, Ends: sent.Add(time.Hour)}
		err := json.Unmarshal([]byte(stored), &v)
		if err != nil || v.precedes(sent.Add(-time.Minute)) || v.precedes(sent.Add(time.Minute)) != want {
			t.Errorf("%s: want that only a later revocation can end it, and does: %t; %v", stored, want, err)
		}
	}
}
