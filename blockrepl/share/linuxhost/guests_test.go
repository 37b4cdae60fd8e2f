package linuxhost

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
)

const nodeKey = "0123456789abcdef"

func words(list ...uint32) []byte {
	encoded, _ := binary.Append(nil, binary.BigEndian, list)
	return encoded
}

// callFrom returns an NFS call with the xid 7. Without a machine name it has no credential.
func callFrom(machineName string, procedure uint32) []byte {
	credential := words(0, 0)
	if machineName != "" {
		padded := append([]byte(machineName), make([]byte, -len(machineName)&3)...)
		credential = append(words(1, uint32(len(padded)+20), 0, uint32(len(machineName))), padded...)
		credential = append(credential, words(0, 0, 0)...)
	}
	body := bytes.Join([][]byte{words(7, 0, 2, 100003, 4, procedure), credential, words(0, 0), []byte("the arguments...")}, nil)
	return append(words(1<<31|uint32(len(body))), body...)
}

func wantAnswer(t *testing.T, conn net.Conn, call, want []byte) {
	t.Helper()
	check(t, conn.SetDeadline(time.Now().Add(patience)))
	_, err := conn.Write(call)
	check(t, err)
	got := make([]byte, len(want))
	if _, err := io.ReadFull(conn, got); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("got %x and %v, want %x", got, err, want)
	}
}

func TestRelayAdmitsNodesThatProveTheirNames(t *testing.T) {
	r := startRelayFor(t, guests{nodes: []string{"one", "two"}, key: nodeKey}, time.Hour)
	check(t, r.Renew(time.Hour, nil))
	join := func(node string) net.Conn {
		conn := connectFrom(t, "127.0.0.1", r)
		wantAnswer(t, conn, callFrom("", 0), words(1<<31|24, 7, 1, 0, 0, 0, 0))
		call := callFrom(sharespec.MachineName(nodeKey, node), 1)
		wantAnswer(t, conn, call, call) // the server is an echo
		return conn
	}
	stays := join("one")
	goes := join("two")

	for _, name := range []string{"", "one", sharespec.MachineName("another key", "one")} {
		stranger := connectFrom(t, "127.0.0.1", r)
		wantAnswer(t, stranger, callFrom(name, 1), words(1<<31|20, 7, 1, 1, 1, 5))
		if err := readByte(stranger, patience); !errors.Is(err, io.EOF) {
			t.Errorf("after the refusal of %q: got %v, want the end", name, err)
		}
	}

	r.setGuests(guests{nodes: []string{"one"}, key: nodeKey})
	again := connectFrom(t, "127.0.0.1", r)
	_, err := again.Write(callFrom(sharespec.MachineName(nodeKey, "two"), 1))
	check(t, err)
	for _, conn := range []net.Conn{goes, again} {
		if err := readByte(conn, patience); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("a node that is not allowed any more: got %v, want a reset", err)
		}
	}
	check(t, echoByte(stays, patience))
}

func TestSilentStrangersDoNotKeepANodeOut(t *testing.T) {
	r := startRelayFor(t, guests{nodes: []string{"one"}, key: nodeKey}, time.Hour)
	check(t, r.Renew(time.Hour, nil))
	call := callFrom(sharespec.MachineName(nodeKey, "one"), 1)
	earlier := connectFrom(t, "127.0.0.1", r)
	wantAnswer(t, earlier, call, call)
	var strangers []context.Context
	for port := range 2 * relayClientsMax {
		if ctx, ok := r.admit(netip.AddrPortFrom(netip.MustParseAddr("10.0.0.1"), uint16(port))); ok {
			strangers = append(strangers, ctx)
		}
	}
	if open := slices.DeleteFunc(strangers, func(ctx context.Context) bool { return ctx.Err() != nil }); len(open) >= relayClientsMax {
		t.Errorf("the strangers keep %d connections", len(open))
	}
	wantAnswer(t, connectFrom(t, "127.0.0.1", r), call, call)
	check(t, echoByte(earlier, patience))
}

func TestMalformedCallProvesNothing(t *testing.T) {
	good := callFrom(sharespec.MachineName(nodeKey, "one"), 1)
	for word, value := range map[int]uint32{0: 1<<31 | 8, 2: typeReply, 7: 6, 8: 1<<32 - 1, 10: 1<<32 - 1} {
		call := bytes.Clone(good)
		binary.BigEndian.PutUint32(call[4*word:], value)
		if node, _, err := readProof(bytes.NewBuffer(call), nodeKey); err == nil {
			t.Errorf("with %#x in word %d, the call proves the node %s", value, word, node)
		}
	}
}
