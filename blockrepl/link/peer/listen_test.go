package peer

import (
	"net"
	"testing"
)

// "0.0.0.0" opened every address of IPv6, too, where a firewall may not guard it.
func TestListenTCPBindsTheGivenAddress(t *testing.T) {
	for addr, want := range map[string]string{"0.0.0.0:0": "0.0.0.0", "127.0.0.1:0": "127.0.0.1"} {
		ln, err := ListenTCP(t.Context(), addr)
		if err != nil {
			t.Fatal(err)
		}
		if got := ln.Addr().(*net.TCPAddr).IP.String(); got != want {
			t.Errorf("%s: listens at %s", addr, got)
		}
		ln.Close()
	}
}

func TestListenBesideTakesOverThePort(t *testing.T) {
	old, err := ListenTCP(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := old.Addr().String()
	if ln, err := ListenTCP(t.Context(), addr); err == nil {
		ln.Close()
		t.Fatal("two listen at one address unasked")
	}
	ln, err := ListenBeside(t.Context(), addr, old)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	old.Close()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if conn, err = ln.Accept(); err != nil {
		t.Fatal(err)
	}
	conn.Close()
}
