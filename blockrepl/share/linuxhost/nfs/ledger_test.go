package nfs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
)

const testSerial = "0123456789abcdef0123456789abcdef"

// memoryState is a gateway.State.
type memoryState struct {
	mu     sync.Mutex
	data   []byte
	stores int
	err    error // of Store
}

func (m *memoryState) Load(context.Context) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.data, nil
}

func (m *memoryState) Store(_ context.Context, data []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.err == nil {
		m.data = data
		m.stores++
	}
	return m.err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// takeOver returns the ledger of the next gateway, and checks who may reclaim there.
func takeOver(t *testing.T, state *memoryState, want string) *ledger {
	t.Helper()
	l, err := loadLedger(t.Context(), slog.New(slog.DiscardHandler), state, testSerial)
	must(t, err)
	if got := string(bytes.Join(l.beginGrace(), []byte(" "))); got != want {
		t.Fatalf("the clients that may reclaim are %q, want %q", got, want)
	}
	return l
}

func arrive(t *testing.T, l *ledger, names ...string) {
	t.Helper()
	for _, name := range names {
		must(t, l.add(t.Context(), []byte(name), func() netip.Addr { return netip.Addr{} }))
	}
}

func TestOnlyAFinishedGracePeriodRemovesLateClients(t *testing.T) {
	state := &memoryState{}
	arrive(t, takeOver(t, state, ""), "a", "b", "c")
	arrive(t, takeOver(t, state, "a b c"), "a")
	third := takeOver(t, state, "a b c")
	arrive(t, third, "b", "new")
	must(t, third.endGrace(t.Context()))
	fourth := takeOver(t, state, "b new")
	must(t, fourth.remove(t.Context(), []byte("b")))
	takeOver(t, state, "new")
}

func TestTakeoverStoresNothingIfAllClientsReturn(t *testing.T) {
	state := &memoryState{}
	arrive(t, takeOver(t, state, ""), "a", "b")
	before := state.stores
	l := takeOver(t, state, "a b")
	arrive(t, l, "b", "a")
	must(t, l.endGrace(t.Context()))
	if state.stores != before {
		t.Errorf("the takeover stored %d times", state.stores-before)
	}
}

func TestClientThatIsStillAwaitedIsNotForgotten(t *testing.T) {
	state := &memoryState{}
	arrive(t, takeOver(t, state, ""), "back", "reclaiming")
	l := takeOver(t, state, "back reclaiming")
	arrive(t, l, "back")
	must(t, l.forget(t.Context(), map[string]bool{"back": true, "reclaiming": true}))
	takeOver(t, state, "reclaiming")
}

func TestClientWhoseStoreFailedIsStoredWhenItComesAgain(t *testing.T) {
	state := &memoryState{err: errors.New("no master")}
	l := takeOver(t, state, "")
	if err := l.add(t.Context(), []byte("a"), func() netip.Addr { return netip.Addr{} }); !errors.Is(err, state.err) {
		t.Fatalf("got %v, want the store's error", err)
	}
	state.err = nil
	arrive(t, l, "a")
	takeOver(t, state, "a")
}

func TestUpcallWhoseStoreFailedIsAnsweredOnlyAtTheWithdrawal(t *testing.T) {
	for what, call := range map[string]upcall{
		"a new client":                {command: commandCreate, name: []byte("new")},
		"an expired client":           {command: commandRemove, name: []byte("a")},
		"the end of the grace period": {command: commandGraceDone},
	} {
		synctest.Test(t, func(t *testing.T) {
			state := &memoryState{}
			arrive(t, takeOver(t, state, ""), "a")
			s, err := newServer(slog.New(slog.DiscardHandler), export.Request{Dir: t.TempDir()})
			must(t, err)
			s.ledger = takeOver(t, state, "a")
			state.err = errors.New("another gateway has the volume")
			answered := make(chan error, 1)
			go func() {
				_, err := s.record(call)
				answered <- err
			}()
			synctest.Wait()
			if len(answered) > 0 {
				t.Errorf("%s is not stored, but nfsd may go on granting locks", what)
			}
			if err := s.Check(); !errors.Is(err, state.err) {
				t.Errorf("%s: Check returns %v, want the store's error", what, err)
			}
			s.stop()
			<-answered
		})
	}
}

func TestFullLedgerRefusesOnlyTheNewClient(t *testing.T) {
	l := takeOver(t, &memoryState{}, "")
	var err error
	count := 0
	for ; err == nil; count++ {
		err = l.add(t.Context(), fmt.Appendf(nil, "%01000d", count), func() netip.Addr { return netip.Addr{} })
	}
	if !errors.Is(err, errLedgerFull) || len(l.current().Clients) != count-1 {
		t.Errorf("after %d clients: %v, and %d are listed", count, err, len(l.current().Clients))
	}
}

func TestStateOfFormat1IsReadAndWritten(t *testing.T) {
	golden, err := os.ReadFile("testdata/state-1")
	must(t, err)
	saved := takeOver(t, &memoryState{data: golden}, "Linux NFSv4.2 a \x00\xff").current()
	again, err := encodeState(saved)
	must(t, err)
	if !saved.Formatting || !bytes.Equal(again, golden) {
		t.Errorf("got %s, want %s", again, golden)
	}
}

func TestForeignOrDamagedStateAllowsNeitherReclaimsNorFormatting(t *testing.T) {
	golden, err := os.ReadFile("testdata/state-1")
	must(t, err)
	for _, data := range [][]byte{
		bytes.Replace(golden, []byte(`"0123`), []byte(`"ffff`), 1), // another share's
		bytes.Replace(golden, []byte("nfs 1"), []byte("nfs 2"), 1),
		bytes.Replace(golden, []byte("AP8="), nil, 1),
		golden[:len(golden)/2],
		[]byte("\x1f\x8b reservations"),
	} {
		if takeOver(t, &memoryState{data: data}, "").current().Formatting {
			t.Errorf("%q allows formatting", data)
		}
	}
}
