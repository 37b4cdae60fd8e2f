package nbdclient_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/nbd"
	"github.com/blockrepl/blockrepl/nbd/internal/proto"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

const diskBytes = 1 << 20

// serve serves a disk as vol0 and returns a dial function.
func serve(t *testing.T, disk *nbdtest.MemDisk) func() net.Conn {
	t.Helper()
	server, err := nbd.NewServer(nbd.Options{Exports: nbdtest.Exports{"vol0": disk}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- server.Serve(t.Context(), ln) }()
	t.Cleanup(func() { server.Close(); <-served })
	return func() net.Conn {
		conn, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn
	}
}

func greet(t *testing.T, conn net.Conn) *nbdclient.Handshake {
	t.Helper()
	h, err := nbdclient.Greet(conn)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// do sends requests at once and takes their answers.
func do(t *testing.T, c *nbdclient.Conn, list ...*nbdclient.Request) {
	t.Helper()
	for _, r := range list {
		if err := c.Send(r); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.Flush(); err != nil {
		t.Fatal(err)
	}
	for range list {
		if _, err := c.Recv(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRequestsAreAnsweredWithAndWithoutStructuredReplies(t *testing.T) {
	for _, structured := range []bool{false, true} {
		h := greet(t, serve(t, nbdtest.NewMemDisk(nbd.Info{Size: diskBytes, MultiConn: true}))())
		if structured {
			if err := h.StructuredReplies(); err != nil {
				t.Fatal(err)
			}
		}
		var no *nbdclient.Refusal
		if _, err := h.Info("vol1"); !errors.As(err, &no) || no.Kind != nbdclient.UnknownExport {
			t.Fatalf("an unknown export: %v", err)
		}
		c, err := h.Go("vol0")
		if err != nil || c.Export.Size != diskBytes || c.Export.ReadOnly() {
			t.Fatalf("got %+v, %v", c, err)
		}
		data := bytes.Repeat([]byte("data"), 50<<10)
		do(t, c, &nbdclient.Request{Cmd: nbdclient.Write, Off: 100 << 10, Len: int64(len(data)), Data: data})
		do(t, c, &nbdclient.Request{Cmd: nbdclient.Zero, Off: 200 << 10, Len: 4096},
			&nbdclient.Request{Cmd: nbdclient.Trim, Off: 208 << 10, Len: 4096}, &nbdclient.Request{Cmd: nbdclient.Flush})
		want := make([]byte, 400<<10) // with holes on both sides
		copy(want[100<<10:], data)
		clear(want[200<<10:][:4096])
		clear(want[208<<10:][:4096])
		got := &nbdclient.Request{Cmd: nbdclient.Read, Len: int64(len(want)), Data: bytes.Repeat([]byte{1}, len(want))}
		do(t, c, got)
		if got.Err != nil || !bytes.Equal(got.Data, want) {
			t.Errorf("structured %v: another content was read, %v", structured, got.Err)
		}
		outside := &nbdclient.Request{Cmd: nbdclient.Trim, Off: diskBytes, Len: 1}
		do(t, c, outside)
		if !errors.Is(outside.Err, syscall.EINVAL) {
			t.Errorf("structured %v: a trim outside the disk: %v", structured, outside.Err)
		}
		if err := c.Disconnect(); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Recv(); !errors.Is(err, io.EOF) {
			t.Errorf("after the disconnect: %v", err)
		}
	}
}

func words(parts ...any) (b []byte) {
	for _, p := range parts {
		b, _ = binary.Append(b, binary.BigEndian, p)
	}
	return b
}

// scripted is a server that plays a script and ignores its input.
type scripted struct {
	net.Conn
	script io.Reader
}

func (s scripted) Read(p []byte) (int, error)  { return s.script.Read(p) }
func (s scripted) Write(p []byte) (int, error) { return len(p), nil }

var (
	greeting = words(proto.MagicInit, proto.MagicOption, proto.FlagFixedNewstyle|proto.FlagNoZeroes)
	agreed   = words(proto.MagicOptReply, proto.OptStructuredReply, proto.RepAck, uint32(0))
	opened   = append(words(proto.MagicOptReply, proto.OptGo, proto.RepInfo, uint32(12), proto.InfoExport, uint64(diskBytes), proto.FlagHasFlags),
		words(proto.MagicOptReply, proto.OptGo, proto.RepAck, uint32(0))...)
)

func TestInvalidNegotiationIsRefused(t *testing.T) {
	reply := func(kind, n uint32) []byte { return words(proto.MagicOptReply, proto.OptGo, kind, n) }
	for name, script := range map[string][]byte{
		"another protocol": []byte("HTTP/1.1 400 Bad Request\r\n\r\n"),
		"oldstyle":         words(proto.MagicInit, proto.MagicOption, uint16(0)),
		"garbage length":   append(bytes.Clone(greeting), reply(proto.RepInfo, 1<<31)...),
		"another option":   append(bytes.Clone(greeting), words(proto.MagicOptReply, proto.OptList, proto.RepAck, uint32(0))...),
		"no size":          append(bytes.Clone(greeting), reply(proto.RepAck, 0)...),
		"negative size":    append(append(bytes.Clone(greeting), reply(proto.RepInfo, 12)...), words(proto.InfoExport, uint64(1<<63), uint16(1))...),
		"short export":     append(append(bytes.Clone(greeting), reply(proto.RepInfo, 3)...), 0, 0, 0),
		"without end":      append(bytes.Clone(greeting), bytes.Repeat(append(reply(proto.RepInfo, 2), 0, 3), 100)...),
	} {
		h, err := nbdclient.Greet(scripted{script: bytes.NewReader(script)})
		if err == nil {
			_, err = h.Go("vol0")
		}
		if !errors.Is(err, nbdclient.ErrProtocol) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestInvalidRepliesAreRefused(t *testing.T) {
	const done = proto.ChunkFlagDone
	chunk := func(flags, kind uint16, cookie uint64, n uint32, rest ...any) []byte {
		return append(words(proto.MagicStructured, flags, kind, cookie, n), words(rest...)...)
	}
	data := func(flags uint16, off uint64, n int) []byte {
		return append(chunk(flags, proto.ChunkOffsetData, 1, uint32(8+n), off), make([]byte, n)...)
	}
	for _, tt := range []struct {
		name  string
		reply []byte
		want  string // "": it is sound
	}{
		{"sound", data(done, 512, 8), ""},
		{"sound, in parts", append(data(0, 516, 4), data(done, 512, 4)...), ""},
		{"sound hole", chunk(done, proto.ChunkOffsetHole, 1, 12, uint64(512), uint32(8)), ""},
		{"magic", words(uint32(1)), "magic"},
		{"unknown request", chunk(done, proto.ChunkNone, 2, 0), "not under way"},
		{"simple", words(proto.MagicSimple, uint32(0), uint64(1)), "simple reply"},
		{"garbage length", chunk(done, proto.ChunkOffsetData, 1, 1<<31, uint64(512)), "for a read of 8"},
		{"before the range", data(done, 508, 8), "for a read of 8"},
		{"beyond the range", data(done, 516, 8), "for a read of 8"},
		{"far away", data(done, 1<<63, 8), "for a read of 8"},
		{"long hole", chunk(done, proto.ChunkOffsetHole, 1, 12, uint64(512), uint32(1<<31)), "for a read of 8"},
		{"twice", append(data(0, 512, 8), data(done, 512, 8)...), "for a read of 8"},
		{"half", data(done, 512, 4), "4 bytes for a read of 8"},
		{"nothing", chunk(done, proto.ChunkNone, 1, 0), "0 bytes for a read of 8"},
		{"long error", chunk(done, proto.ChunkError, 1, 1<<31), "type 0x8001"},
		{"error with a text that is not there", chunk(done, proto.ChunkError, 1, 6, uint32(5), uint16(9)), "error reply"},
		{"cut off", data(done, 512, 8)[:30], "unexpected EOF"},
	} {
		h := greet(t, scripted{script: bytes.NewReader(slices.Concat(greeting, agreed, opened, tt.reply))})
		if err := h.StructuredReplies(); err != nil {
			t.Fatal(err)
		}
		c, err := h.Go("vol0")
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Send(&nbdclient.Request{Cmd: nbdclient.Read, Off: 512, Len: 8, Data: make([]byte, 8)}); err != nil {
			t.Fatal(err)
		}
		r, err := c.Recv()
		if tt.want == "" && (err != nil || r.Err != nil) || tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%s: got %+v, %v", tt.name, r, err)
		}
	}
}

func TestBlockStatusSeparatesDataFromZeroes(t *testing.T) {
	h := greet(t, serve(t, nbdtest.NewMemDisk(nbd.Info{Size: diskBytes}))())
	if err := errors.Join(h.StructuredReplies(), h.SelectAllocation("vol0")); err != nil {
		t.Fatal(err)
	}
	c, err := h.Go("vol0")
	if err != nil {
		t.Fatal(err)
	}
	const part = 64 << 10
	do(t, c, &nbdclient.Request{Cmd: nbdclient.Write, Off: 2 * part, Len: part, Data: bytes.Repeat([]byte{1}, part)})
	q := &nbdclient.Request{Cmd: nbdclient.BlockStatus, Off: part, Len: 4 * part}
	do(t, c, q)
	if want := []nbdclient.Extent{{Len: part, Zero: true}, {Len: part}, {Len: 2 * part, Zero: true}}; q.Err != nil || !slices.Equal(q.Extents, want) {
		t.Errorf("got %v, %v; want %v", q.Extents, q.Err, want)
	}
}
