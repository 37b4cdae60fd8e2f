package peer

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

func TestOnlyABusyNetworkMakesABacklog(t *testing.T) {
	for name, c := range map[string]struct {
		info unix.TCPInfo
		want int64
	}{
		"a busy link":     {unix.TCPInfo{Notsent_bytes: 9000, Delivery_rate: 1e6, Snd_mss: 1448, Snd_wnd: 1 << 20}, 9000},
		"a slow receiver": {unix.TCPInfo{Notsent_bytes: 9000, Delivery_rate: 1e6, Snd_mss: 1448}, 0},
		"a long path":     {unix.TCPInfo{Notsent_bytes: 9000, Delivery_rate: 1e6, Snd_mss: 1448, Snd_wnd: 1 << 20, Min_rtt: 10_000}, 0},
	} {
		if got, _ := backlogOf(&c.info); got != c.want {
			t.Errorf("%s: a backlog of %d, want %d", name, got, c.want)
		}
	}
}

func TestLoopbackHasNoGauge(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if NewGauge(conn) != nil {
		t.Error("a connection within this host has a gauge")
	}
}
