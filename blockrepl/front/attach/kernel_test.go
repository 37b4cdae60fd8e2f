package attach

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/mdlayher/genetlink"
	"github.com/mdlayher/genetlink/genltest"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// fakeKernel is the NBD driver with one device, nbd0, as a program sees it: netlink, and files
// below /sys, /proc and /dev. It imitates the observed behavior of Linux 6.1 and 6.12.
type fakeKernel struct {
	t      *testing.T
	dir    string
	events chan genetlink.Message

	mu        sync.Mutex
	bound     bool       // attached
	slots     []*os.File // the connections; nil: dead
	backendID string
	size      uint64
	openers   int           // excluding the code under test
	atClose   bool          // disconnect at the last close
	sockets   int           // taken so far
	timeout   time.Duration // of the device; 0: no connection ends by it
}

func newFakeKernel(t *testing.T) *fakeKernel {
	k := &fakeKernel{t: t, dir: t.TempDir(), events: make(chan genetlink.Message, 8)}
	k.put("dev/nbd0", strings.Repeat("\x00", 8192))
	k.put("sys/nbd0/dev", "0:0") // of a plain file
	k.put("sys/nbd0/stat", strings.Repeat("0 ", 17))
	k.put("sys/nbd0/queue/io_timeout", "30000")
	t.Cleanup(func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.drop()
	})
	return k
}

func (k *fakeKernel) put(name, text string) {
	k.t.Helper()
	path := filepath.Join(k.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		k.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		k.t.Fatal(err)
	}
}

func (k *fakeKernel) device() nbdDevice {
	return nbdDevice{path: filepath.Join(k.dir, "dev/nbd0"), sys: filepath.Join(k.dir, "sys"), proc: filepath.Join(k.dir, "proc")}
}

// open returns a netlink client of k. Its event stream ends with ctx.
func (k *fakeKernel) open(ctx context.Context) *nbdKernel {
	k.t.Helper()
	family := genetlink.Family{ID: 27, Version: 1, Name: nbdFamily, Groups: []genetlink.MulticastGroup{{ID: 5, Name: nbdGroup}}}
	kernel, err := newNBDKernel(genltest.Dial(genltest.ServeFamily(family, k.serve)), func(group uint32) (*genetlink.Conn, error) {
		if group != 5 {
			return nil, fmt.Errorf("group %d, want 5", group)
		}
		return genltest.Dial(func(genetlink.Message, netlink.Message) ([]genetlink.Message, error) {
			select {
			case m := <-k.events:
				return []genetlink.Message{m}, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}), nil
	})
	if err != nil {
		k.t.Fatal(err)
	}
	return kernel
}

// request is a command's attributes.
type request struct {
	numbers   map[uint16]uint64
	backendID string
	sockets   []int
}

func readRequest(data []byte) (r request, err error) {
	r = request{numbers: map[uint16]uint64{}}
	d, err := netlink.NewAttributeDecoder(data)
	if err != nil {
		return r, err
	}
	for d.Next() {
		switch d.Type() {
		case nbdAttrIndex:
			r.numbers[nbdAttrIndex] = uint64(d.Uint32())
		case nbdAttrBackend:
			r.backendID = d.String()
		case nbdAttrSockets:
			d.Nested(func(list *netlink.AttributeDecoder) error {
				for list.Next() {
					list.Nested(func(item *netlink.AttributeDecoder) error {
						for item.Next() {
							r.sockets = append(r.sockets, int(item.Uint32()))
						}
						return item.Err()
					})
				}
				return list.Err()
			})
		default:
			r.numbers[d.Type()] = d.Uint64()
		}
	}
	return r, d.Err()
}

func (k *fakeKernel) serve(m genetlink.Message, _ netlink.Message) ([]genetlink.Message, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	r, err := readRequest(m.Data)
	if err != nil {
		return nil, err
	}
	if k.atClose && k.openers == 0 { // the last one has closed it since
		k.disconnect()
	}
	setTimeout := func() {
		if timeout, ok := r.numbers[nbdAttrTimeout]; ok {
			k.timeout = time.Duration(timeout) * time.Second
			k.put("sys/nbd0/queue/io_timeout", fmt.Sprint(cmp.Or(k.timeout, 30*time.Second).Milliseconds()))
		}
	}
	switch m.Header.Command {
	case nbdConnect:
		if k.bound || k.openers > 0 {
			return nil, genltest.Error(int(unix.EBUSY))
		}
		setTimeout()
		k.bound, k.backendID, k.size = true, r.backendID, r.numbers[nbdAttrSize]
		k.put("sys/nbd0/pid", "1")
		k.put("sys/nbd0/backend", k.backendID+"\n")
		k.slots = make([]*os.File, len(r.sockets))
		k.take(r.sockets)
		k.show()
		return []genetlink.Message{{Header: m.Header}}, nil
	case nbdReconfigure:
		if !k.bound || k.backendID != "" && k.backendID != r.backendID {
			return nil, genltest.Error(int(unix.EINVAL))
		}
		setTimeout()
		if size, ok := r.numbers[nbdAttrSize]; ok {
			k.size = size
			k.show()
		}
		if flags, ok := r.numbers[nbdAttrClientFlags]; ok {
			k.atClose = flags&nbdDisconnectOnClose != 0
		}
		k.take(r.sockets)
		return nil, io.EOF // acknowledged
	case nbdDisconnect:
		k.disconnect()
		return nil, io.EOF
	}
	return nil, genltest.Error(int(unix.EOPNOTSUPP))
}

func (k *fakeKernel) show() { k.put("sys/nbd0/size", fmt.Sprint(k.size/sectorBytes)) }

// take puts sockets in the places of dead ones, and ignores the rest.
func (k *fakeKernel) take(fds []int) {
	for _, fd := range fds {
		if slot := slices.Index(k.slots, nil); slot >= 0 {
			k.install(slot, fd)
		}
	}
}

func (k *fakeKernel) install(slot, fd int) {
	own, err := unix.Dup(fd)
	if err != nil {
		k.t.Error(err)
		return
	}
	k.slots[slot] = os.NewFile(uintptr(own), "taken")
	k.sockets++
	if k.timeout == 0 {
		return
	}
	if err := unix.SetsockoptTimeval(own, unix.SOL_SOCKET, unix.SO_SNDTIMEO, &unix.Timeval{Sec: int64(k.timeout / time.Second)}); err != nil {
		k.t.Error(err)
	}
}

func (k *fakeKernel) drop() {
	for slot := range k.slots {
		k.dropSlot(slot)
	}
}

func (k *fakeKernel) dropSlot(slot int) {
	if f := k.slots[slot]; f != nil {
		_ = unix.Shutdown(int(f.Fd()), unix.SHUT_RDWR)
		f.Close()
		k.slots[slot] = nil
	}
}

func (k *fakeKernel) disconnect() {
	k.drop()
	k.bound, k.atClose, k.timeout = false, false, 0
	if k.openers == 0 { // else its files stay
		k.size = 0
		k.show()
		os.Remove(filepath.Join(k.dir, "sys/nbd0/pid"))
		os.Remove(filepath.Join(k.dir, "sys/nbd0/backend"))
	}
}

// others changes the device's state as another program would.
func (k *fakeKernel) others(do func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	do()
}

// die closes the connection and announces a dead link.
func (k *fakeKernel) die() {
	k.others(k.drop)
	k.announce()
}

// announce reports a dead link.
func (k *fakeKernel) announce() {
	e := netlink.NewAttributeEncoder()
	e.Uint32(nbdAttrIndex, 0)
	data, err := e.Encode()
	if err != nil {
		k.t.Fatal(err)
	}
	k.events <- genetlink.Message{Header: genetlink.Header{Command: nbdLinkDead}, Data: data}
}

// write writes a sector of the device over the connection that it had.
func (k *fakeKernel) write(off int64) error { return k.writeData(off, make([]byte, sectorBytes)) }

func (k *fakeKernel) writeData(off int64, data []byte) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.slots[0] == nil {
		return io.ErrClosedPipe
	}
	return writeData(k.slots[0], off, data)
}

// writeSector sends a write and waits for its answer, or for the end of the connection.
func writeSector(socket *os.File, off int64) error {
	return writeData(socket, off, make([]byte, sectorBytes))
}

func writeData(socket *os.File, off int64, data []byte) error {
	be := binary.BigEndian
	b := be.AppendUint32(nil, 0x25609513) // request magic
	b = be.AppendUint32(b, 1)             // no flags, WRITE
	b = be.AppendUint64(b, 7)             // handle
	b = be.AppendUint64(b, uint64(off))
	b = be.AppendUint32(b, sectorBytes)
	if _, err := socket.Write(append(b, data...)); err != nil {
		return err
	}
	var answer [16]byte
	if _, err := io.ReadFull(socket, answer[:]); err != nil {
		return err
	}
	if errno := be.Uint32(answer[4:]); errno != 0 {
		return fmt.Errorf("write: NBD error %d", errno)
	}
	return nil
}

// program is `blockrepl attach` on the fake kernel.
type program struct {
	t    *testing.T
	k    *fakeKernel
	out  lineWaiter
	stop context.CancelFunc
	done chan error
}

// attach starts a program for the client db1.
func (k *fakeKernel) attach(patient bool, servers ...client.Addr) *program {
	k.t.Helper()
	return k.attachAs(func(*attachment) {}, patient, servers...)
}

// attachAs starts one with other options.
func (k *fakeKernel) attachAs(change func(*attachment), patient bool, servers ...client.Addr) *program {
	k.t.Helper()
	ctx, stop := context.WithTimeout(k.t.Context(), cmdtest.Timeout)
	p := &program{t: k.t, k: k, out: lineWaiter{lines: make(chan string, 64)}, stop: stop, done: make(chan error, 1)}
	a := &attachment{device: k.device(), kernel: k.open(ctx), Options: Options{
		Volume: "vol0", Servers: servers, Client: "db1", Out: &p.out, Wait: patient,
		Timeout: 10 * time.Second, Silence: 10 * time.Second, GiveUp: 10 * time.Second,
	}}
	change(a)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if a.Writable {
			p.done <- a.runLayered(ctx)
		} else {
			p.done <- a.run(ctx)
		}
	}()
	k.t.Cleanup(func() { // it writes to the test's directory until it ends
		stop()
		select {
		case <-ended:
		case <-time.After(cmdtest.Timeout):
			k.t.Error("attach did not end")
		}
	})
	return p
}

// awaitLine waits for an output line that contains words.
func (p *program) awaitLine(words string) {
	p.t.Helper()
	var received []string
	for {
		select {
		case line := <-p.out.lines:
			if strings.Contains(line, words) {
				return
			}
			received = append(received, line)
		case err := <-p.done:
			if len(p.out.lines) > 0 { // the program's last lines are still unread
				p.done <- err
				continue
			}
			p.t.Fatalf("the program ended with %v before it said %q, after %q", err, words, received)
		}
	}
}

// wait waits for the program to exit and returns its status and error text.
func (p *program) wait() (code int, text string) {
	p.t.Helper()
	if err := <-p.done; err != nil {
		return term.AsFailure(err).Code, err.Error()
	}
	return 0, ""
}
