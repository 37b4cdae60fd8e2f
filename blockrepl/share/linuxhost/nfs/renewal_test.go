package nfs

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"
)

// The model's nfsd counts whole seconds, and expires the client as early as it can. The client falls silent at some time.
func TestSilentClientIsRenewedForTheSharesLeaseAndNoLonger(t *testing.T) {
	const step, lease = 100 * time.Millisecond, 90 * time.Second
	for _, busy := range []bool{false, true} { // a busy client always has a request running, so nfsd notes no renewal
		for cut := time.Minute; cut < 70*time.Second; cut += 7 * step {
			l := leases{lease: lease}
			var at, sent, noted time.Duration
			for ; at-noted < nfsdLease && at < time.Hour; at += step {
				if at < cut && (busy || at-sent > nfsdLease*2/3) {
					sent = at
				}
				quietFor := map[netip.AddrPort]time.Duration{holderEnd: at - sent}
				if !busy {
					noted = max(noted, sent)
					clear(quietFor) // as after a reconnection from another port
				}
				if at%renewInterval != cut%renewInterval {
					continue
				}
				now := time.Unix(1000, 0).Add(at)
				silentFor := at.Truncate(time.Second) - noted.Truncate(time.Second)
				all := []nfsdClient{{id: "1", confirmed: true, address: holderEnd.Addr(), port: holderEnd.Port(), silentFor: silentFor}}
				l.seeClients(now, all, quietFor)
				if due := l.due(now, all); len(due) > 0 {
					noted = at
					l.setRenewing(now, due, false)
				}
			}
			if kept := at - sent; kept < lease || kept > lease+nfsdLease+time.Second {
				t.Errorf("busy %t, cut off at %v: the locks are kept for %v", busy, cut, kept)
			}
		}
	}
}

func TestOthersRequestsDoNotCountForADeadClient(t *testing.T) {
	var l leases
	died := time.Unix(1000, 0)
	dead := nfsdClient{id: "1", address: holderEnd.Addr(), port: holderEnd.Port()}
	heir := nfsdClient{id: "2", address: holderEnd.Addr(), port: holderEnd.Port()}
	l.seeClients(died, []nfsdClient{dead}, nil)
	l.setRenewing(died, []nfsdClient{dead}, true)
	l.seeClients(died.Add(time.Minute), []nfsdClient{dead, heir}, map[netip.AddrPort]time.Duration{holderEnd: 0})
	if got := l.contacts["1"].heardAt; !got.Equal(died) {
		t.Errorf("the client was heard %v after its death", got.Sub(died))
	}
}

// Bug: requests were held only after nfsd had ended the session, so a quick client could learn of that and give up its locks.
func TestRequestsWaitBeforeNfsdCanEndALockHoldersSession(t *testing.T) {
	const open, lock = "{ type: open, access: rw, deny: --, }\n", "{ type: lock, }\n"
	f := newFakeNfsd(t)
	f.leases.lease = 90 * time.Second
	f.leases.began = time.Now().Add(-time.Minute)
	want := func(what string, silentSeconds int, states string, renewals int, suspended bool) {
		t.Helper()
		f.list("1", holderName, holderEnd, states)
		must(t, os.WriteFile(f.dir.nfsd("clients", "1", "info"), fmt.Appendf(nil, "seconds from last renew: %d\n", silentSeconds), 0o600))
		if due := f.guardLeases(); len(due) != renewals || f.access.suspended != suspended {
			t.Errorf("%s: %d renewals, and suspended is %t", what, len(due), f.access.suspended)
		}
	}
	want("nothing to lose", 9, "", 0, false)
	want("only an open file", 9, open, 1, false)
	want("an exclusive open", 9, "{ type: open, access: rw, deny: -w, }\n", 1, true)
	want("renewed", 0, open+lock, 0, false)
	want("in time", 8, open+lock, 1, false)
	f.leases.answeredAt = time.Now().Add(-suspensionMax)
	want("late, after earlier answers", 9, open+lock, 1, true)
	f.noteAnswer()
	want("nfsd begins to answer", 20, open+lock, 1, true)
	f.leases.answeredAt = time.Now().Add(-suspensionMax)
	want("renewals do not help", 25, open+lock, 1, false)
	want("the session has ended", 3600, open+lock, 1, true)
}

func TestSuspendedRequestsResumeUnlessTheyAreHeld(t *testing.T) {
	for _, held := range []bool{false, true} {
		channel, err := os.CreateTemp(t.TempDir(), "channel")
		must(t, err)
		defer channel.Close()
		a := &access{channels: map[string]*os.File{addressCache: channel}, suspended: true}
		a.rules.allow = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24")}
		want := func(clientsToo bool) {
			t.Helper()
			got, err := os.ReadFile(channel.Name())
			must(t, err)
			own, others, _ := strings.Cut(string(got), "\n")
			if !strings.HasPrefix(own, "nfsd 127.0.0.2 ") || !strings.HasSuffix(own, serverName("")) || strings.Contains(others, "10.0.0.5") != clientsToo {
				t.Errorf("held %t: nfsd has got %q", held, got)
			}
		}
		must(t, a.respond(addressCache, "nfsd 10.0.0.5\n"))
		must(t, a.respond(addressCache, "nfsd 127.0.0.2\n"))
		want(false)
		a.holding = held
		must(t, a.suspend(false))
		want(!held)
	}
}

func TestRenewalIsARefusedDestroyClientID(t *testing.T) {
	unhex := func(text string) []byte {
		raw, err := hex.DecodeString(strings.ReplaceAll(text, " ", ""))
		must(t, err)
		return raw
	}
	const accepted = "8000002c 00000001 00000001 00000000 00000000 00000000 00000000 %08x 00000000 00000001 00000039 %08[1]x"
	call := unhex("80000054 00000001 00000000 00000002 000186a3 00000004 00000001 00000001 00000014" + strings.Repeat("00000000", 8) +
		"00000001 00000001 00000039 f1020304 050607f8")
	c := parseClient("1", fmt.Sprintf("clientid: %#x\n", binary.NativeEndian.Uint64(call[len(call)-8:])))
	for reply, works := range map[string]bool{
		fmt.Sprintf(accepted, 10074):                            true,
		fmt.Sprintf(accepted, 10022):                            true,
		fmt.Sprintf(accepted, 10004):                            false,
		"80000014 00000001 00000001 00000001 00000001 00000001": false,
		"": false,
	} {
		var sent bytes.Buffer
		answered := false
		err := callRenewals(struct {
			io.Reader
			io.Writer
		}{bytes.NewReader(unhex(reply)), &sent}, []nfsdClient{c}, func() { answered = true })
		if (err == nil) != works || answered != works || !bytes.Equal(sent.Bytes(), call) {
			t.Errorf("the reply %q: got %v after the call %x", reply, err, sent.Bytes())
		}
	}
}
