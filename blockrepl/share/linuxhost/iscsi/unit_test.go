package iscsi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
)

const (
	testSerial = "0123456789abcdef0123456789abcdef"
	alice      = "iqn.2026-01.test.client:alice"
	bob        = "iqn.2026-01.test.client:bob"
)

var (
	aliceKey   = registration{Initiator: alice, ISID: "00023d000001", Key: 0xa}
	aliceHolds = registration{Initiator: alice, ISID: "00023d000001", Key: 0xa, Holds: 5}
	bobKey     = registration{Initiator: bob, ISID: "00023d000002", Key: 1<<64 - 1, AllPorts: true}
	quiet      = slog.New(slog.DiscardHandler)
)

func testShare() gateway.Share {
	spec := client.ShareSpec{Kind: client.ShareISCSI, Address: netip.MustParsePrefix("10.77.0.200/24"), Initiators: []string{alice, bob}}
	return gateway.Share{Share: client.Share{Volume: "vm1", ShareSpec: spec, Serial: testSerial, Target: "iqn.2026-01.test.share:vm1"}, SizeBytes: 64 << 20}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t testing.TB, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want an error with %q", err, text)
	}
}

type memoryState struct {
	mu     sync.Mutex
	data   []byte
	stores int
	err    error
}

func (s *memoryState) Load(context.Context) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.data, nil
}

func (s *memoryState) Store(_ context.Context, data []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		s.data = data
		s.stores++
	}
	return s.err
}

func (s *memoryState) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
}

func (s *memoryState) reservations(t testing.TB) reservations {
	t.Helper()
	data, _ := s.Load(context.Background())
	_, rs, err := decodeState(data)
	must(t, err)
	return rs
}

func TestBadSharesAreRefusedWithoutShowingSecrets(t *testing.T) {
	must(t, validate(testShare()))
	for want, spoil := range map[string]func(*gateway.Share){
		"hexadecimal":         func(s *gateway.Share) { s.Serial = "../x" },
		"needs an address":    func(s *gateway.Share) { s.Address = netip.Prefix{} },
		"512 or 4096":         func(s *gateway.Share) { s.BlockSize = 1024 },
		"no initiator":        func(s *gateway.Share) { s.Initiators = nil },
		`"iqn.a/../b" is not`: func(s *gateway.Share) { s.Initiators = []string{"iqn.a/../b"} },
		`"" is not`:           func(s *gateway.Share) { s.Target = "" },
		"both a name":         func(s *gateway.Share) { s.Secret.Password = "sesame" },
		"are missing":         func(s *gateway.Share) { s.Authenticated = true },
		"begins with NULL":    func(s *gateway.Share) { s.Secret = client.ShareSecret{User: "u", Password: "NULLsesame"} },
		"longer than": func(s *gateway.Share) {
			s.Secret = client.ShareSecret{User: "u", Password: strings.Repeat("sesame", 50)}
		},
	} {
		share := testShare()
		spoil(&share)
		err := New(quiet).Check(share)
		wantError(t, err, want)
		if strings.Contains(err.Error(), "sesame") {
			t.Errorf("%v shows the secret", err)
		}
	}
}

// Bug: after such a resize, which release 0.5.0 allows, no gateway started the share.
func TestVolumeWithAPartialLastBlockIsServed(t *testing.T) {
	share := testShare()
	share.BlockSize = 4096
	share.SizeBytes += 512
	must(t, validate(share))
}

// Bug: the type 8 was spelled "08", which is no number for the kernel's match_int.
func TestEveryTypeOfReservationIsSpelledAsLIOReadsIt(t *testing.T) {
	for want := range typeNames {
		_, rest, _ := strings.Cut(registration{Holds: want}.options("t"), "res_type=")
		text, _, _ := strings.Cut(rest, ",")
		if got, err := strconv.ParseUint(text, 0, 8); err != nil || reservationType(got) != want {
			t.Errorf("the type %d is spelled %q", want, text)
		}
	}
}

func TestGoldenStateDecodes(t *testing.T) {
	data, err := os.ReadFile("testdata/state-v1.bin")
	must(t, err)
	serial, got, err := decodeState(data)
	if want := (reservations{aliceHolds, bobKey}); err != nil || serial != testSerial || !slices.Equal(got, want) {
		t.Errorf("got %s, %v, %v, want %v", serial, got, err, want)
	}
}

func TestDamagedStateIsNeverTakenForOtherReservations(t *testing.T) {
	want := reservations{aliceHolds, bobKey}
	data, err := encodeState(testSerial, want)
	must(t, err)
	for i := range data {
		flipped := slices.Clone(data)
		flipped[i] ^= 0x10
		for _, damaged := range [][]byte{flipped, data[:max(i, 1)]} {
			request := export.Request{Share: testShare(), State: &memoryState{data: damaged}}
			got, err := newExport(quiet, request).loadReservations(t.Context(), request)
			if err == nil && !slices.Equal(got, want) { // gzip's header has bytes that mean nothing
				t.Fatalf("damage at byte %d: got %v, want an error", i, got)
			}
		}
	}
}

func TestLoadDropsWhatNoLongerBelongsToTheShare(t *testing.T) {
	shared := aliceKey
	shared.Holds = 7
	bobHoldsShared := bobKey
	bobHoldsShared.Holds = 7
	for _, c := range []struct {
		serial      string
		saved, want reservations
	}{
		{testSerial, reservations{aliceHolds, bobKey}, reservations{bobKey}},
		{testSerial, reservations{shared, bobKey}, reservations{bobHoldsShared}},
		{strings.Repeat("f", 32), reservations{bobKey}, nil},
	} {
		data, err := encodeState(c.serial, c.saved)
		must(t, err)
		state := &memoryState{data: data}
		request := export.Request{Share: testShare(), State: state}
		request.Share.Initiators = []string{strings.ToUpper(bob)}
		got, err := newExport(quiet, request).loadReservations(t.Context(), request)
		if err != nil || !slices.Equal(got, c.want) || !slices.Equal(state.reservations(t), c.want) {
			t.Errorf("got %v, %v and stored %v, want %v", got, err, state.reservations(t), c.want)
		}
	}
}

func TestBrokenFileIsRefused(t *testing.T) {
	const good = "PR_REG_START: 0\ninitiator_node=" + alice + "\ninitiator_sid=00023d000001\nsa_res_key=10\nres_holder=1\nres_type=05\nres_all_tg_pt=0\nPR_REG_END: 0\n"
	if got, err := parseFile(good); err != nil || !slices.Equal(got, reservations{aliceHolds}) {
		t.Errorf("got %v, %v, want %v", got, err, aliceHolds)
	}
	for _, text := range []string{"", good[:len(good)-14], good + good, strings.Replace(good, "=05", "=02", 1), strings.Replace(good, "3d0", ",a=", 1)} {
		if got, err := parseFile(text); err == nil {
			t.Errorf("%q: got %v, want an error", text, got)
		}
	}
}

// fakeLIO is LIO as the recorder sees it.
type fakeLIO struct {
	mu       sync.Mutex
	enforced reservations
	file     []reservations
	silent   bool // it has stopped writing its file
}

// change is what a command does.
func (l *fakeLIO) change(rs reservations) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.enforced = rs
	l.file = append(l.file, rs)
}

func (l *fakeLIO) recorder(state gateway.State, stored reservations) *recorder {
	written := func() ([]reservations, error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		versions := l.file
		l.file = nil
		return versions, nil
	}
	current := func() (view, error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		holder := l.enforced.holder()
		v := view{holder: holder.session(), typeName: typeNames[holder.Holds], writesFile: !l.silent}
		for _, r := range l.enforced {
			v.keys = append(v.keys, fmt.Sprintf("%s Key: 0x%016x", r.session(), r.Key))
		}
		return v, nil
	}
	return &recorder{serial: testSerial, state: state, written: written, current: current, turn: make(chan struct{}, 1), stored: stored}
}

func TestRecorderStoresOnlyChanges(t *testing.T) {
	state := &memoryState{}
	lio := &fakeLIO{}
	r := lio.recorder(state, nil)
	for range 2 {
		lio.change(reservations{aliceKey})
		must(t, errors.Join(r.audit(t.Context()), r.audit(t.Context())))
	}
	if got := state.reservations(t); !slices.Equal(got, reservations{aliceKey}) || state.stores != 1 {
		t.Fatalf("got %v in %d stores, want alice's key in one", got, state.stores)
	}
}

func TestRecorderNoticesChangesThatAreNotWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, lio := range []*fakeLIO{{enforced: reservations{aliceHolds}}, {enforced: reservations{aliceKey}, silent: true}} {
			r := lio.recorder(&memoryState{}, reservations{aliceKey})
			wantError(t, r.runAudits(t.Context()), errUnrecorded.Error())
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			wantError(t, r.takeTurn(ctx), context.DeadlineExceeded.Error())
			cancel()
		}
	})
}
