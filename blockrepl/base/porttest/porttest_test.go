package porttest

import (
	"errors"
	"net"
	"syscall"
	"testing"
)

// Without the reservations, the kernel would pick one of these ports more than ten times.
func TestKernelPicksAReservedPortForNobodyElse(t *testing.T) {
	reserved := map[string]bool{}
	for range 200 {
		reserved[Reserve(t)] = true
	}
	for range 2000 {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		ln.Close()
		if reserved[ln.Addr().String()] {
			t.Fatalf("another listener got %v", ln.Addr())
		}
	}
}

func TestServerListensAtAReservedAddressAgainAfterARestart(t *testing.T) {
	addr := Reserve(t)
	for range 2 {
		if _, err := net.Dial("tcp", addr); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("without a server: got %v, want a refusal", err)
		}
		ln, err := net.Listen("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		ln.Close()
	}
}
