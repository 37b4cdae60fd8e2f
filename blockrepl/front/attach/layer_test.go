package attach

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/nbd"
)

// Random writes are visible, other blocks read through, and the lower disk is never modified.
func TestLayerOverlaysWritesOnTheDiskBelow(t *testing.T) {
	seed := seeds.Next(t)
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewPCG(seed, 0))
	const size = 1<<20 + sectorBytes // the last block is not whole
	below := make([]byte, size)
	for i := range below {
		below[i] = byte(rnd.Uint32())
	}
	want, old := bytes.Clone(below), bytes.Clone(below)
	l, err := newLayer(func(context.Context) io.ReaderAt { return bytes.NewReader(below) }, size, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer l.file.Close()
	got := make([]byte, size)
	for range 300 {
		lo := rnd.IntN(size / sectorBytes)
		n := 1 + rnd.IntN(min(size/sectorBytes-lo, 1<<rnd.IntN(12)))
		w := &nbd.Write{Op: nbd.Op(1 + rnd.IntN(3)), Off: int64(lo) * sectorBytes, Len: int64(n) * sectorBytes}
		part := want[w.Off : w.Off+w.Len]
		clear(part)
		if w.Op == nbd.OpWrite {
			for i := range part {
				part[i] = byte(rnd.Uint32())
			}
			w.Data = bytes.Clone(part)
		}
		done := make(chan error, 1)
		w.Done = func(err error) { done <- err }
		l.Submit(t.Context(), w)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if err := l.ReadAt(t.Context(), got, 0); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(got, want) {
			t.Fatalf("after a %v of %d bytes at %d it holds something else", w.Op, w.Len, w.Off)
		}
	}
	if !bytes.Equal(below, old) {
		t.Error("the disk below was written to")
	}
}

// read reads a sector of the device.
func (k *fakeKernel) read(off int64) []byte {
	k.t.Helper()
	k.mu.Lock()
	defer k.mu.Unlock()
	be := binary.BigEndian
	b := be.AppendUint32(nil, 0x25609513) // request magic
	b = be.AppendUint32(b, 0)             // no flags, READ
	b = be.AppendUint64(b, 8)             // handle
	b = be.AppendUint64(b, uint64(off))
	answer := make([]byte, 16+sectorBytes)
	_, err := k.slots[0].Write(be.AppendUint32(b, sectorBytes))
	if err == nil {
		_, err = io.ReadFull(k.slots[0], answer)
	}
	if err != nil {
		k.t.Fatal(err)
	}
	return answer[16:]
}

func TestAttachShowsASnapshot(t *testing.T) {
	r := startServer(t)
	now := newFakeKernel(t)
	now.attach(false, r.addr).awaitLine("is vol0")
	fill := func(value byte) []byte {
		p := bytes.Repeat([]byte{value}, sectorBytes)
		if err := now.writeData(0, p); err != nil {
			t.Fatal(err)
		}
		return p
	}
	old := fill(1)
	if _, err := r.admin().Snapshot(t.Context(), "vol0", client.SnapshotRequest{Name: "before"}); err != nil {
		t.Fatal(err)
	}
	fill(2)

	k := newFakeKernel(t)
	p := k.attachAs(func(a *attachment) { a.At = "before" }, false, r.addr)
	p.awaitLine("is vol0?at=before at " + string(r.addr))
	if got := k.read(0); !bytes.Equal(got, old) {
		t.Errorf("the device begins with %d", got[0])
	}
	k.die()
	p.awaitLine("continues at")
	if got := k.read(0); !bytes.Equal(got, old) {
		t.Errorf("on another connection the device begins with %d", got[0])
	}
	if err := k.write(0); err == nil || !strings.Contains(err.Error(), "NBD error 1") {
		t.Errorf("a write to the past: %v", err)
	}
	p.stop()
	p.awaitLine("is detached")

	k = newFakeKernel(t)
	p = k.attachAs(func(a *attachment) { a.At, a.Writable = "before", true }, false, r.addr)
	p.awaitLine("is vol0?at=before, and can be written to")
	if err := k.write(sectorBytes); err != nil {
		t.Fatal(err)
	}
	written := bytes.Repeat([]byte{3}, sectorBytes)
	if err := k.writeData(0, written); err != nil {
		t.Fatal(err)
	}
	if got := k.read(0); !bytes.Equal(got, written) {
		t.Errorf("the device begins with %d, and not with what was written", got[0])
	}
	if got := now.read(0); got[0] != 2 {
		t.Errorf("the volume begins with %d now", got[0])
	}
	k.others(func() { k.openers = 1 })
	p.stop()
	p.awaitLine("end that (umount), and this command ends")
	k.others(func() { k.openers = 0 })
	p.awaitLine("is detached")
	if code, text := p.wait(); code != 0 {
		t.Errorf("exit %d, %s", code, text)
	}

	k = newFakeKernel(t)
	if _, text := k.attachAs(func(a *attachment) { a.At = "nope" }, false, r.addr).wait(); !strings.Contains(text, `no snapshot \"nope\"; those that it has: before`) {
		t.Errorf("a snapshot that is not there: %s", text)
	}
}

// Bug: a mounted snapshot continued in the next snapshot of its name.
func TestDeviceNeverReachesTheNextSnapshotOfItsName(t *testing.T) {
	r := startServer(t)
	take := func() {
		if _, err := r.admin().Snapshot(t.Context(), "vol0", client.SnapshotRequest{Name: "nightly"}); err != nil {
			t.Fatal(err)
		}
	}
	command := func(saved string) *attachment {
		a := r.program(io.Discard)
		a.At, a.savedTenure = "nightly", saved
		a.inherit()
		return a
	}
	dial := func(a *attachment) error {
		conn, err := a.dial(t.Context(), r.addr)
		if err == nil {
			conn.sockets.close()
		}
		return err
	}
	take()
	running := command("")
	if err := dial(running); err != nil {
		t.Fatal(err)
	}
	running.saveTenure()
	if err := dial(command(running.savedTenure)); err != nil {
		t.Errorf("a restart of the command: %v", err)
	}
	if _, err := r.admin().DeleteSnapshot(t.Context(), "vol0", "nightly", client.ChangeFlags{}); err != nil {
		t.Fatal(err)
	}
	take()
	for who, a := range map[string]*attachment{"running": running, "restarted": command(running.savedTenure)} {
		if err := dial(a); err == nil {
			t.Errorf("the %s command has opened the new snapshot", who)
		}
	}
	if err := dial(command("")); err != nil {
		t.Errorf("a new device: %v", err)
	}
}
