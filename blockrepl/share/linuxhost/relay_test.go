package linuxhost

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
)

const patience = 30 * time.Second

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func networks(texts ...string) (list []netip.Prefix) {
	for _, text := range texts {
		list = append(list, netip.MustParsePrefix(text))
	}
	return list
}

// startEcho serves at an address, and sends back what it receives.
func startEcho(address string) (net.Listener, error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go func() {
				defer conn.Close()
				io.Copy(conn, conn)
			}()
		}
	}()
	return listener, nil
}

func startEchoRelay(t *testing.T, allowed ...string) *relay {
	return startRelayFor(t, guests{networks: networks(allowed...)}, time.Hour)
}

func startRelayFor(t *testing.T, g guests, silenceMax time.Duration) *relay {
	echo, err := startEcho("127.0.0.1:0")
	check(t, err)
	t.Cleanup(func() { echo.Close() })
	server := export.Listener{Address: echo.Addr().(*net.TCPAddr).AddrPort()}
	r, err := startRelay(netip.MustParseAddrPort("127.0.0.1:0"), server, g, silenceMax, slog.New(slog.DiscardHandler))
	check(t, err)
	t.Cleanup(func() { check(t, r.Close()) })
	return r
}

func dialFrom(source, to string) (*net.TCPConn, error) {
	conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}, Timeout: patience}).Dial("tcp", to)
	if err != nil {
		return nil, err
	}
	return conn.(*net.TCPConn), nil
}

func connectFrom(t *testing.T, source string, r *relay) *net.TCPConn {
	t.Helper()
	conn, err := dialFrom(source, r.listener.Addr().String())
	check(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

func readByte(conn net.Conn, wait time.Duration) error {
	conn.SetReadDeadline(time.Now().Add(wait))
	_, err := conn.Read(make([]byte, 1))
	return err
}

func echoByte(conn net.Conn, wait time.Duration) error {
	if _, err := conn.Write([]byte{1}); err != nil {
		return err
	}
	return readByte(conn, wait)
}

func TestRelayPassesAllBytesAndTheirEnd(t *testing.T) {
	r := startEchoRelay(t, "127.0.0.0/8")
	check(t, r.Renew(time.Hour, nil))
	conn := connectFrom(t, "127.0.0.1", r)
	sent := make([]byte, 20*relayBufferBytes+1)
	rand.Read(sent)
	go func() {
		conn.Write(sent)
		conn.CloseWrite()
	}()
	check(t, conn.SetDeadline(time.Now().Add(patience)))
	if got, err := io.ReadAll(conn); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("got %d of %d bytes, and %v", len(got), len(sent), err)
	}
}

func TestRelayPassesNothingWithoutALease(t *testing.T) {
	r := startEchoRelay(t, "127.0.0.0/8")
	conn := connectFrom(t, "127.0.0.1", r)
	for name, end := range map[string]func() error{"silenced": r.Silence, "expired": func() error { return r.Renew(time.Nanosecond, nil) }} {
		check(t, end())
		if err := echoByte(conn, 50*time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s: got %v, want no answer", name, err)
		}
		check(t, r.Renew(time.Hour, nil))
		check(t, readByte(conn, patience))
	}
	check(t, r.Silence())
	check(t, r.DestroyConnections())
	if err := readByte(conn, patience); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("after the withdrawal: got %v, want a reset", err)
	}
}

func TestRelayResetsItsClientsAfterTheLease(t *testing.T) {
	r := startRelayFor(t, guests{networks: networks("127.0.0.0/8")}, 10*time.Millisecond)
	check(t, r.Renew(time.Hour, nil))
	conn := connectFrom(t, "127.0.0.1", r)
	check(t, echoByte(conn, patience))
	check(t, r.Renew(time.Nanosecond, nil))
	if err := readByte(conn, patience); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("got %v, want a reset", err)
	}
}

func TestRelayAdmitsOnlyAllowedClients(t *testing.T) {
	r := startEchoRelay(t, "127.0.0.2/31")
	check(t, r.Renew(time.Hour, nil))
	stranger, err := dialFrom("127.0.0.4", r.listener.Addr().String())
	if err == nil {
		defer stranger.Close()
		err = readByte(stranger, patience)
	}
	if !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("a stranger: got %v, want a reset", err)
	}
	stays := connectFrom(t, "127.0.0.2", r)
	goes := connectFrom(t, "127.0.0.3", r)
	check(t, errors.Join(echoByte(stays, patience), echoByte(goes, patience)))
	if got, _ := r.Connections(); len(got) != 2 || got[0].Client.String() != stays.LocalAddr().String() {
		t.Errorf("connections: got %v", got)
	}
	r.setGuests(guests{networks: networks("127.0.0.2/32")})
	if err := readByte(goes, patience); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("a client that is not allowed any more: got %v, want a reset", err)
	}
	check(t, echoByte(stays, patience))
}

func TestRelayBoundsItsConnections(t *testing.T) {
	r := startEchoRelay(t, "10.0.0.0/8")
	for port := range relayClientsMax + 1 {
		if _, got := r.admit(netip.AddrPortFrom(netip.MustParseAddr("10.0.0.1"), uint16(port))); got != (port < relayClientsMax) {
			t.Fatalf("connection %d: admitted is %v", port, got)
		}
	}
}
