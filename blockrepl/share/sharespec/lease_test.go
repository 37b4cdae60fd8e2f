package sharespec

import (
	"net/netip"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestLeaseIsBoundedAndOnlyForNFS(t *testing.T) {
	for text, want := range map[string]int{"10s": 10, "1m30s": 90, "10m": 600, "9s": 0, "601s": 0, "10.5s": 0, "0s": 0, "90": 0, "": 0} {
		if got, err := ParseLease(text); got != want || (err == nil) != (want != 0) {
			t.Errorf("%q: got %d, %v; want %d", text, got, err, want)
		}
	}
	for seconds, want := range map[int]string{0: "", 10: "", 600: "", 9: leaseWanted, 601: leaseWanted, -90: leaseWanted} {
		wantError(t, seconds, Check(&client.ShareSpec{Kind: client.ShareNFS, Port: 20500, LeaseSeconds: seconds}), want)
	}
	disk := client.ShareSpec{Kind: client.ShareISCSI, Address: netip.MustParsePrefix("10.0.0.9/24"), Initiators: []string{"iqn.2026-01.com.example:a"}, LeaseSeconds: 90}
	wantError(t, disk, Check(&disk), "is for NFS")
}
