package linuxhost

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/address"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

const testSerial = "0123456789abcdef0123456789abcdef"

func openHost(t *testing.T, o Options) *Host {
	t.Helper()
	host, err := Open(o)
	check(t, err)
	t.Cleanup(func() { host.Close() })
	return host
}

func TestNoteOfVersion1IsRead(t *testing.T) {
	n, err := readNote("testdata/v1")
	check(t, err)
	place := address.Place{Address: netip.MustParsePrefix("10.0.0.200/24"), Port: 2049, Link: "bond0.7"}
	want := note{Version: 1, Volume: "files", Kind: client.ShareNFS, BackendID: "blockrepl-share:ABC", Layered: true, Exported: true, Place: &place}
	if !reflect.DeepEqual(n, want) {
		t.Errorf("got %+v at %+v, want %+v at %+v", n, n.Place, want, place)
	}
}

func TestSecondGatewayIsRefused(t *testing.T) {
	o := Options{RunDir: t.TempDir()}
	first := openHost(t, o)
	if _, err := Open(o); !errors.Is(err, ErrRunning) {
		t.Errorf("got %v, want %v", err, ErrRunning)
	}
	check(t, first.Close())
	openHost(t, o)
}

func TestCleanUpLeavesWhatItCannotRead(t *testing.T) {
	dir := t.TempDir()
	later := strings.Repeat("f", 32)
	guesttest.Shell(t, "cd "+dir+"; mkdir other "+testSerial+" "+later+"; touch "+testSerial+`/note.json.new; echo '{"version":2}' >`+later+"/note.json")
	if err := openHost(t, Options{RunDir: dir}).CleanUp(t.Context()); err == nil || !strings.Contains(err.Error(), "has version 2") {
		t.Errorf("got %v, want an error about the version", err)
	}
	if got, want := guesttest.Shell(t, "ls "+dir), later+"\nlock\nother"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestKernelRemovalStopsAtAMount(t *testing.T) {
	guesttest.Isolate(t, func() {
		dir := t.TempDir()
		guesttest.Shell(t, "cd "+dir+"; mkdir volume; mount -t tmpfs volume volume; touch volume/data")
		if err := removeTree(dir); err == nil {
			t.Error("got no error")
		}
		guesttest.Shell(t, "cd "+dir+"; test -e volume/data; umount volume")
		check(t, removeTree(dir))
	})
}

// validShare returns a share that a server accepts.
func validShare() (share gateway.Share) {
	share.Share = client.Share{Volume: "vol0", Serial: testSerial, Target: "nqn.2026-01.com.example:vol0", ShareSpec: client.ShareSpec{
		Kind: client.ShareNVMe, Address: netip.MustParsePrefix("10.77.0.200/24"), Initiators: []string{"nqn.2026-01.com.example:host1"},
	}}
	return share
}

func TestLeftoverIsTheObstacleOfItsOwnSerialAndAddressOnly(t *testing.T) {
	dir := t.TempDir()
	check(t, os.Mkdir(filepath.Join(dir, testSerial), 0o700))
	check(t, os.WriteFile(filepath.Join(dir, testSerial, noteName), []byte(`{"version":2,"place":{"address":"10.77.0.200/24"}}`), 0o600))
	host := openHost(t, Options{RunDir: dir, Kinds: map[client.ShareKind]export.Kind{client.ShareNVMe: &fakeServer{}}})
	if host.CleanUp(t.Context()) == nil {
		t.Fatal("the note of a later release was cleaned up")
	}
	sameSerial := validShare()
	sameSerial.Address = netip.MustParsePrefix("10.77.0.201/24")
	sameAddress := validShare()
	sameAddress.Serial = strings.Repeat("f", 32)
	for _, share := range []gateway.Share{sameSerial, sameAddress} {
		if err := host.Check(share); err == nil || !strings.Contains(err.Error(), "has version 2") {
			t.Errorf("check %s: got %v, want the error of the clean-up", share.Address, err)
		}
		if _, err := host.Take(t.Context(), share, "gateway"); err == nil || !strings.Contains(err.Error(), "not yet released") {
			t.Errorf("take %s: got %v, want a refusal", share.Address, err)
		}
	}
	other := sameSerial
	other.Serial = sameAddress.Serial
	check(t, host.checkLeftovers(other))
}

func TestInvalidShareChangesNothing(t *testing.T) {
	dir := t.TempDir()
	host := openHost(t, Options{RunDir: dir, Kinds: map[client.ShareKind]export.Kind{client.ShareNVMe: &fakeServer{}}})
	for want, spoil := range map[string]func(*gateway.Share){
		"name of a volume": func(s *gateway.Share) { s.Volume = "vol0?at=first" },
		"no serial":        func(s *gateway.Share) { s.Serial = "" },
		"hexadecimal":      func(s *gateway.Share) { s.Serial = "../other" },
		"target":           func(s *gateway.Share) { s.Target = ".." },
		"initiator":        func(s *gateway.Share) { s.Initiators = []string{"nqn.2026-01.com.example:a/b"} },
		"prefix length":    func(s *gateway.Share) { s.Address = netip.MustParsePrefix("10.77.0.200/0") },
		"block size":       func(s *gateway.Share) { s.BlockSize = 513 },
	} {
		share := validShare()
		spoil(&share)
		_, takeErr := host.Take(t.Context(), share, "gateway")
		for _, err := range []error{host.Check(share), takeErr, host.newHolding(testSerial, note{}).Update(t.Context(), share)} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		}
	}
	if got := guesttest.Shell(t, "ls "+dir); got != "lock" {
		t.Errorf("the run directory has %q", got)
	}
}
