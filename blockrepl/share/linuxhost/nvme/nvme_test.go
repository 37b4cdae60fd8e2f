package nvme

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"net/netip"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
)

const (
	alice = "nqn.2026-01.test:alice"
	bob   = "nqn.2026-01.test:bob"
)

// testShare returns a share that allows alice. The name is one hexadecimal digit.
func testShare(name, address string) gateway.Share {
	var share gateway.Share
	share.Volume = "vol-" + name
	share.Serial = name + "123456789abcdef0123456789abcdef"
	share.Target = "nqn.2026-01.test:share-" + name
	share.Address = netip.MustParsePrefix(address)
	share.Initiators = []string{alice}
	return share
}

func testKey(fill byte) string {
	data := bytes.Repeat([]byte{fill}, 32)
	data = binary.LittleEndian.AppendUint32(data, crc32.ChecksumIEEE(data))
	return "DHHC-1:00:" + base64.StdEncoding.EncodeToString(data) + ":"
}

// wantError also checks that the error shows no part of a key.
func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), "DHHC") {
		t.Fatalf("got the error %v, want one with %q and without a key", err, text)
	}
}

func TestBadSharesAreRefused(t *testing.T) {
	for name, c := range map[string]struct {
		spoil func(*gateway.Share)
		want  string
	}{
		"no address":        {func(s *gateway.Share) { s.Address = netip.Prefix{} }, "needs an address"},
		"link-local":        {func(s *gateway.Share) { s.Address = netip.MustParsePrefix("fe80::1/64") }, "link-local"},
		"short serial":      {func(s *gateway.Share) { s.Serial = "abc" }, "32 hexadecimal digits"},
		"path as target":    {func(s *gateway.Share) { s.Target = "nqn.a/../../hosts/b" }, "not an NQN"},
		"IQN as host":       {func(s *gateway.Share) { s.Initiators = []string{"iqn.2026-01.test:a"} }, "not an NQN"},
		"long host":         {func(s *gateway.Share) { s.Initiators = []string{"nqn." + strings.Repeat("a", 220)} }, "not an NQN"},
		"password as key":   {func(s *gateway.Share) { s.Secret.Password = "twelve-letters" }, "hosts' secret"},
		"damaged key":       {func(s *gateway.Share) { s.Secret.Password = strings.Replace(testKey(1), "AQ", "AR", 1) }, "hosts' secret"},
		"only target's key": {func(s *gateway.Share) { s.Secret.TargetPassword = testKey(1) }, "hosts' secret"},
		"bad target's key": {func(s *gateway.Share) {
			s.Secret.Password = testKey(1)
			s.Secret.TargetPassword = "DHHC-1:00:AA==:"
		}, "target's secret"},
	} {
		t.Run(name, func(t *testing.T) {
			share := testShare("a", "10.0.0.200/24")
			if err := validate(share); err != nil {
				t.Fatal(err)
			}
			c.spoil(&share)
			wantError(t, validate(share), c.want)
		})
	}
}

func TestKeysOfAHostChangeOnlyIfNobodyElseNeedsThem(t *testing.T) {
	none := keys{}
	one := keys{host: testKey(1)}
	two := keys{host: testKey(2)}
	mutual := keys{host: testKey(1), controller: testKey(2)}
	ours := func(has keys, others ...entryUser) hostEntry {
		return hostEntry{exists: true, isOurs: true, keys: has, others: others}
	}
	for name, c := range map[string]struct {
		entry    hostEntry
		wanted   keys
		want     entryChange
		conflict string
	}{
		"absent":                     {wanted: one, want: makeEntry},
		"foreign and equal":          {entry: hostEntry{exists: true, keys: one}, wanted: one, want: keepEntry},
		"foreign without a key":      {entry: hostEntry{exists: true}, wanted: one, conflict: "another program"},
		"foreign with a key":         {entry: hostEntry{exists: true, keys: one}, wanted: none, conflict: "another program"},
		"a first key":                {entry: ours(none), wanted: one, want: setKeys},
		"a new key":                  {entry: ours(one), wanted: two, want: setKeys},
		"no key any more":            {entry: ours(one), wanted: none, want: replaceEntry},
		"no controller key any more": {entry: ours(mutual), wanted: one, want: replaceEntry},
		"used by another program":    {entry: ours(one, entryUser{subsystem: "nqn.x"}), wanted: none, conflict: "subsystem nqn.x"},
		"another share disagrees":    {entry: ours(one, entryUser{volume: "db", wanted: one}), wanted: two, conflict: "share db"},
		"another share agrees":       {entry: ours(one, entryUser{volume: "db", wanted: two}), wanted: two, want: setKeys},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := planEntry(c.entry, c.wanted)
			if c.conflict != "" {
				wantError(t, err, c.conflict)
			} else if got != c.want || err != nil {
				t.Errorf("got %v, %v, want %v", got, err, c.want)
			}
		})
	}
}

// Gateways of different releases take over from each other, so these values must stay as they are.
func TestIdentityNeverChanges(t *testing.T) {
	subsystem, namespace := identity("0123456789abcdeffedcba9876543210")
	got := map[string]string{}
	for _, a := range append(subsystem, namespace...) {
		got[a.path] = a.value
	}
	want := map[string]string{
		"attr_serial": "0123456789abcdeffedc", "attr_model": "blockrepl", "attr_firmware": "1",
		"device_uuid": "01234567-89ab-cdef-fedc-ba9876543210", "device_nguid": "01234567-89ab-cdef-fedc-ba9876543210",
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestInventoryOfAnEarlierProcessIsRead(t *testing.T) {
	got, err := loadInventory("testdata")
	want := inventory{Subsystem: "nqn.2026-01.test:share-a", Port: 40000, Address: netip.MustParseAddr("10.0.0.200"), Hosts: []string{alice}}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

func TestWithdrawNeedsNoKernelIfNothingWasMade(t *testing.T) {
	dir := t.TempDir()
	if err := New(nil).Withdraw(t.Context(), "serial", dir); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(inventoryPath(dir), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	wantError(t, New(nil).Withdraw(t.Context(), "serial", dir), inventoryPath(dir))
}
