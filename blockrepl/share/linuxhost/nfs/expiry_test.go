package nfs

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
)

var holderEnd = netip.MustParseAddrPort("10.0.0.5:700")

// fakeNfsd is a server whose control files are plain files. Its ledger has the client "holder#proof".
type fakeNfsd struct {
	*server
	t *testing.T
}

const holderName = "holder#proof"

func newFakeNfsd(t *testing.T) fakeNfsd {
	s, err := newServer(slog.New(slog.DiscardHandler), export.Request{Dir: t.TempDir()})
	must(t, err)
	s.stop() // so that record returns its refusals
	s.access = &access{dir: s.dir}
	s.ledger = takeOver(t, &memoryState{}, "")
	s.grace = newGrace(s.leases.lease)
	must(t, s.ledger.add(t.Context(), []byte(holderName), holderEnd.Addr))
	return fakeNfsd{s, t}
}

func (f fakeNfsd) list(id, name string, from netip.AddrPort, states string) {
	must(f.t, os.MkdirAll(f.dir.nfsd("clients", id), 0o700))
	must(f.t, os.WriteFile(f.dir.nfsd("clients", id, "info"), fmt.Appendf(nil, "name: %q\naddress: %q\n", name, from), 0o600))
	must(f.t, os.WriteFile(f.dir.nfsd("clients", id, "states"), []byte(states), 0o600))
}

// queue shows the server a connection's unread bytes, one count at each look.
func (f fakeNfsd) queue(ago time.Duration, from netip.AddrPort, counts ...int) {
	for _, count := range counts {
		f.leases.backlog.seeSockets(time.Now().Add(-ago), map[netip.AddrPort]int{from: count}, f.leases.lease)
	}
}

// want checks what an upcall does to the holder.
func (f fakeNfsd) want(command byte, refusal error, expiries int) {
	f.t.Helper()
	_, _ = f.record(upcall{command: command, name: []byte(holderName)}) // Check has the error
	if kept := len(f.ledger.current().Clients) == 1; !errors.Is(f.Check(), refusal) || kept != (refusal != nil) {
		f.t.Errorf("the export fails with %v, want %v; the client may reclaim: %t", f.Check(), refusal, kept)
	}
	expired := append(f.Expiries(), f.Expiries()...)
	if len(expired) != expiries || expiries > 0 && (expired[0].Client != "holder" || expired[0].Address != holderEnd.Addr()) {
		f.t.Errorf("the expired clients are %+v, want %d", expired, expiries)
	}
}

// Bug: a client lost its lock because its renewal waited behind the writes of another client.
func TestClientExpiresOnlyByItsOwnSilence(t *testing.T) {
	nextPort := netip.AddrPortFrom(holderEnd.Addr(), 701)
	silentFor := func(d time.Duration) func(fakeNfsd) {
		return func(f fakeNfsd) {
			f.leases.seeClients(time.Now(), []nfsdClient{{id: "1", silentFor: d}}, nil)
			f.leases.seeClients(time.Now(), []nfsdClient{{id: "1", silentFor: time.Hour}}, nil) // as nfsd shows an expired client
		}
	}
	for name, tt := range map[string]struct {
		prepare  func(fakeNfsd)
		refusal  error
		expiries int
	}{
		"silent":                                {func(fakeNfsd) {}, nil, 1},
		"outage":                                {func(f fakeNfsd) { f.Renewed(-time.Second) }, errExpiredByOutage, 0},
		"unread request":                        {func(f fakeNfsd) { f.queue(0, holderEnd, 120, 120, 240, 240) }, errExpiredByBacklog, 0},
		"unread request on a new connection":    {func(f fakeNfsd) { f.queue(0, nextPort, 9, 9, 9, 9) }, errExpiredByBacklog, 0},
		"unread request more than a lease ago":  {func(f fakeNfsd) { f.queue(2*time.Minute, holderEnd, 9, 9, 9, 9) }, nil, 1},
		"requests that nfsd reads":              {func(f fakeNfsd) { f.queue(0, holderEnd, 9, 9, 8, 9, 9) }, nil, 1},
		"another host starves":                  {func(f fakeNfsd) { f.queue(0, netip.MustParseAddrPort("10.0.0.6:700"), 9, 9, 9, 9) }, nil, 1},
		"another client at its address starves": {func(f fakeNfsd) { f.list("2", "other", nextPort, ""); f.queue(0, nextPort, 9, 9, 9, 9) }, nil, 1},
		"within the share's lease":              {silentFor(15 * time.Second), errExpiredEarly, 0},
		"beyond the share's lease":              {silentFor(95 * time.Second), nil, 1},
		"nothing to lose":                       {func(f fakeNfsd) { f.Renewed(-time.Second); f.list("1", holderName, holderEnd, "") }, nil, 0},
		"restarted":                             {func(f fakeNfsd) { f.Renewed(-time.Second); f.list("2", holderName, nextPort, "") }, nil, 0},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFakeNfsd(t)
			f.list("1", holderName, holderEnd, "a lock")
			tt.prepare(f)
			f.want(commandRemove, tt.refusal, tt.expiries)
			if f.access.holding != (tt.refusal != nil) {
				t.Errorf("new requests are held: %t", f.access.holding)
			}
		})
	}
}

func TestNfsdMayEndTheGracePeriodOnlyForClientsThatHadTheirTime(t *testing.T) {
	reclaims := func(writes ...int) func(fakeNfsd) {
		return func(f fakeNfsd) {
			f.list("1", holderName, holderEnd, "")
			for ticks, count := range writes {
				f.leases.backlog.seeDevice(fmt.Sprintf("7 0 0 0 %d 0 0 0 1 %d", count, ticks), true)
			}
		}
	}
	for name, tt := range map[string]struct {
		prepare  func(fakeNfsd)
		refusal  error
		expiries int
	}{
		"absent":                           {func(fakeNfsd) {}, nil, 1},
		"the address came late":            {func(f fakeNfsd) { f.grace.answeredFor = time.Minute }, errGraceCutShort, 0},
		"its request is unread":            {func(f fakeNfsd) { f.queue(0, holderEnd, 9, 9, 9, 9) }, errGraceCutShort, 0},
		"its reclaim waits for the device": {reclaims(1, 1, 1, 1), errGraceCutShort, 0},
		"it never finishes its reclaim":    {reclaims(1, 2, 3, 4), nil, 1},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFakeNfsd(t)
			f.ledger.beginGrace()
			f.grace.pass(f.grace.nfsdTime(), true, false)
			tt.prepare(f)
			f.want(commandGraceDone, tt.refusal, tt.expiries)
		})
	}
}

// Bug: a client that answered no ARP was given up after five seconds.
func TestAbsentClientIsAwaitedForAWholeLease(t *testing.T) {
	const long = 90 * time.Second
	absent := []missingClient{{}}
	g := newGrace(long)
	g.pass(time.Hour, false, true)
	g.pass(time.Hour, true, false)
	g.pass(long, true, true)
	if g.isOver(absent) {
		t.Errorf("%+v is over", g)
	}
	g.pass(graceMargin, true, true)
	if !g.isOver(absent) || g.isOver([]missingClient{{}, {reclaiming: true}}) || g.isOver([]missingClient{{delayed: true}}) {
		t.Errorf("%+v must be over for absent clients only", g)
	}
	if longest := newGrace(client.ShareLeaseMax); longest.nfsdTime() > time.Hour {
		t.Errorf("nfsd would refuse a grace period of %v", longest.nfsdTime())
	}
}

func TestUnreadBytesAreFoundInTheKernelsTable(t *testing.T) {
	listener, err := net.Listen("tcp4", "127.0.0.1:0")
	must(t, err)
	defer listener.Close()
	conn, err := net.Dial("tcp4", listener.Addr().String())
	must(t, err)
	defer conn.Close()
	accepted, err := listener.Accept()
	must(t, err)
	defer accepted.Close()
	_, err = conn.Write(make([]byte, 121))
	must(t, err)
	_, err = accepted.Read(make([]byte, 1)) // so the rest has arrived
	must(t, err)
	table, err := os.ReadFile("/proc/net/tcp")
	must(t, err)
	table = bytes.ReplaceAll(table, fmt.Appendf(nil, ":%04X ", listener.Addr().(*net.TCPAddr).Port), fmt.Appendf(nil, ":%04X ", port))
	sockets, err := os.CreateTemp(t.TempDir(), "tcp")
	must(t, err)
	defer sockets.Close()
	_, err = sockets.Write(table)
	must(t, err)
	if got := (&network{sockets: sockets}).connections().unread; got[netip.MustParseAddrPort(conn.LocalAddr().String())] != 120 {
		t.Errorf("got %v, want 120 bytes from %s", got, conn.LocalAddr())
	}

	for why, fields := range map[string][3]string{
		"the relay's end":                    {"0100007F:9000", "0100007F:0801", "00000000:00000078"},
		"a client that acknowledges nothing": {"0100007F:0801", "0100007F:9000", "00001000:00000078"},
	} {
		if _, count := parseUnread(fields[0], fields[1], fields[2]); count != 0 {
			t.Errorf("%s counts as %d unread bytes", why, count)
		}
	}
}
