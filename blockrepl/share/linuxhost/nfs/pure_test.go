package nfs

import (
	"maps"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
)

func TestSilenceCountsOnlyWhileAnotherClientIsServed(t *testing.T) {
	alive := nfsdClient{id: "1", confirmed: true, silentFor: time.Hour} // a request of it has been running all that time
	away := func(id string) nfsdClient { return nfsdClient{id: id, confirmed: true, lapsed: true} }
	var got silences
	for i, step := range []struct {
		clients []nfsdClient
		want    silences
	}{
		{[]nfsdClient{alive, away("2")}, silences{"2": 1}},
		{[]nfsdClient{away("1"), away("2")}, silences{"1": 0, "2": 1}},
		{[]nfsdClient{alive, away("2")}, silences{"2": 2}},
		{[]nfsdClient{alive, {id: "2", confirmed: true}}, silences{}},
	} {
		got = got.after(1, step.clients)
		if !maps.Equal(got, step.want) {
			t.Fatalf("step %d: got %v, want %v", i, got, step.want)
		}
	}
}

func TestOutageIsRecentUntilClientsHaveHadAWholeLease(t *testing.T) {
	const lease = 3 * time.Second
	now := time.Unix(1000, 0)
	var o outages
	renewFor := func(d time.Duration, want bool) {
		t.Helper()
		for end := now.Add(d); now.Before(end); now = now.Add(time.Second) {
			o.renew(now, lease)
			if got := o.isRecent(now, testLease); got != want {
				t.Fatalf("at second %d: got %v, want %v", now.Unix(), got, want)
			}
		}
	}
	renewFor(2*testLease, false)
	now = now.Add(lease)
	if !o.isRecent(now, testLease) {
		t.Fatal("an outage that lasts is not recent")
	}
	renewFor(testLease, true)
	renewFor(testLease, false)
}

func TestClientNameWithAnyBytesIsParsed(t *testing.T) {
	got := parseClient("3", `clientid: 0x1
address: "[fd00::5]:700"
status: courtesy
seconds from last renew: 12
name: "a: \x22b\x5cx41\x0a\xff"
`)
	if string(got.name) != "a: \"b\\x41\n\xff" || got.address.String() != "fd00::5" || got.port != 700 || !got.lapsed || !got.confirmed || got.silentFor != 12*time.Second {
		t.Errorf("got %+v", got)
	}
}

func TestUpcallsAreAnsweredByTheRules(t *testing.T) {
	open := rules{serial: testSerial, path: "/run/a b", allow: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24"), netip.MustParsePrefix("fd00::/64")}}
	relayed := rules{serial: testSerial, path: "/v", relayed: true, rootSquash: true}
	const refused = "60 \n"
	for _, tt := range []struct {
		rules               rules
		cache, upcall, want string
	}{
		{open, addressCache, "nfsd 10.0.0.7", "1800 blockrepl-" + testSerial + "\n"},
		{open, addressCache, "nfsd fd00:0000:0000:0000:0000:0000:0000:0005", "1800 blockrepl-" + testSerial + "\n"},
		{open, addressCache, "nfsd 10.0.1.7", refused},
		{open, addressCache, "nfsd 127.0.0.1", refused},
		{rules{}, addressCache, "nfsd 10.0.0.7", refused},
		{relayed, addressCache, "nfsd 127.0.0.1", "1800 blockrepl-" + testSerial + "\n"},
		{open, handleCache, `g 1 \x00000000`, "1800 /run/a\\040b\n"},
		{open, handleCache, `g 6 \x` + testSerial, "1800 /run/a\\040b\n"},
		{open, handleCache, `g 6 \x` + strings.Repeat("f", 32), refused},
		{open, exportCache, `g /run/a\040b`, `1800 1024 65534 65534 0 uuid \x` + testSerial + "\n"},
		{open, exportCache, `g /run/a\040b/below`, refused},
		{relayed, exportCache, "g /v", `1800 1030 65534 65534 0 uuid \x` + testSerial + "\n"},
	} {
		if got := tt.rules.answer(tt.cache, tt.upcall+"\n", time.Unix(0, 0)); got != tt.upcall+" "+tt.want {
			t.Errorf("%s: got %q, want it to end in %q", tt.cache, got, tt.want)
		}
	}
}

func TestOnlyAnEmptyHeadOrAnUnfinishedXFSCountsAsBlank(t *testing.T) {
	for name, tt := range map[string]struct {
		bytes  map[int]string
		format *format
		blank  bool
	}{
		"zeroes":                   {blank: true},
		"unfinished XFS":           {bytes: map[int]string{0: "XFSB", 126: "\x01"}, blank: true},
		"XFS":                      {bytes: map[int]string{0: "XFSB"}, format: xfs},
		"ext4":                     {bytes: map[int]string{1080: "\x53\xef"}, format: ext4},
		"partitions over old ext4": {bytes: map[int]string{1080: "\x53\xef", 510: "\x55\xaa"}},
		"LUKS":                     {bytes: map[int]string{0: "LUKS\xba\xbe"}},
	} {
		head := make([]byte, headBytes)
		for offset, text := range tt.bytes {
			copy(head[offset:], text)
		}
		if got := parseSuperblock(head); got.format != tt.format || got.blank != tt.blank {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestCheckNamesTheMissingPackage(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	var share gateway.Share
	share.Serial = testSerial
	share.FileSystem = "xfs"
	if err := New(nil).Check(share); err == nil || !strings.Contains(err.Error(), "install the package xfsprogs") {
		t.Errorf("got %v", err)
	}
}
