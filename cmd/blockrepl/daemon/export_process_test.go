package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/nbd"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

// vmHost is a server that watches its clients' processes. It has the volume vol0, and the shared volume both.
type vmHost struct {
	*exports
	t *testing.T
}

func startVMHost(t *testing.T) vmHost {
	log := slog.New(slog.DiscardHandler)
	cfg := config.Default()
	cfg.Cluster, cfg.ID, cfg.Data = "lab", "a", t.TempDir()
	cfg.Volumes = []config.Volume{{Name: "vol0", Size: 1 << 20}, {Name: "both", Size: 1 << 20, Shared: true}}
	cfg.Complete()
	s, err := server.NewServer(cfg.ServerOptions(nil, log))
	if err == nil {
		err = s.Start(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	h := vmHost{newExports(s, newAdmission(nil), func() *config.Config { return cfg }, log), t}
	if h.tenants, err = openTenants(t.Context(), cfg.Data, h.door.Release, log); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(h.tenants.saving.Lock) // so that no save is under way while the data directory is removed
	for _, v := range cfg.Volumes {  // wait for its creation
		if _, err := h.connect(0, v.Name+"?readonly"); err != nil {
			t.Fatal(err)
		}
	}
	return h
}

// newProcess returns the pid of a new process.
func (h vmHost) newProcess() int {
	cmd := exec.CommandContext(h.t.Context(), "sleep", "1000")
	if err := cmd.Start(); err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { _ = cmd.Wait() }) // reports the signal
	return cmd.Process.Pid
}

func (h vmHost) connect(pid int, export string) (nbd.Disk, error) {
	d, _, err := h.Open(h.t.Context(), &nbd.Client{Addr: "unix:uid=7", PID: pid, Since: time.Now()}, export)
	if err == nil {
		h.t.Cleanup(func() { d.Close() })
	}
	return d, err
}

// seenAs makes every client appear as one process on the unix socket, or as a client over TCP if pid is 0.
type seenAs struct {
	*exports
	pid int
}

func (s seenAs) Open(ctx context.Context, c *nbd.Client, name string) (nbd.Disk, nbd.Info, error) {
	c.Addr, c.PID = "unix:uid=7", s.pid
	return s.exports.Open(ctx, c, name)
}

// qemu is one connection of a QEMU.
type qemu struct{ *nbdtest.Client }

func (h vmHost) open(pid int, export string) (qemu, error) {
	c, err := likeQEMU.open(h.t, seenAs{h.exports, pid}, export)
	return qemu{c}, err
}

func (h vmHost) mustOpen(pid int, export string) qemu {
	h.t.Helper()
	q, err := h.open(pid, export)
	if err != nil {
		h.t.Fatalf("open %s: %v", export, err)
	}
	return q
}

func (q qemu) do(cmd uint16) error {
	r, err := q.Do(nbdtest.Request{Cmd: cmd, Length: 4096})
	if err == nil && r.Errno != 0 {
		err = syscall.Errno(r.Errno)
	}
	return err
}

// write connects and writes, and leaves the connection open.
func (h vmHost) write(pid int, export string) error {
	q, err := h.open(pid, export)
	if err != nil {
		return err
	}
	return q.do(cmdZero)
}

func (h vmHost) mustWrite(pid int, export string) {
	h.t.Helper()
	if err := h.write(pid, export); err != nil {
		h.t.Fatalf("write to %s: %v", export, err)
	}
}

func TestProcessWithABarredNameGetsNoToken(t *testing.T) {
	h := startVMHost(t)
	const export = "vol0?client=vm1"
	h.mustWrite(0, export) // as over TCP
	successor := h.newProcess()
	h.mustWrite(successor, export+"&takeover")
	if err := h.write(h.newProcess(), export); err == nil || !strings.Contains(err.Error(), "is barred") {
		t.Errorf("the old VM: got %v, want its bar", err)
	}
	h.mustWrite(successor, export+"&takeover")
}

// Bug: the processes shared one attachment, so the first that left ended it for all.
func TestProcessesWithoutNamesStayApartOnASharedVolume(t *testing.T) {
	h := startVMHost(t)
	pids := []int{h.newProcess(), h.newProcess()}
	for _, pid := range append(pids, pids...) {
		h.mustWrite(pid, "both")
	}
	clients, err := h.server.Volume("both").ClientMap(t.Context())
	if got := clients.Stayers(); err != nil || len(got) != 2 || got[0].Token == 0 || got[1].Token == 0 {
		t.Errorf("got %+v, %v; want two clients with tokens", got, err)
	}
}

// Bug: the server took a relay's child for the VM, so a takeover fenced only that child, and the next one wrote again.
func TestClientBehindARelayIsBarredByATakeover(t *testing.T) {
	h := startVMHost(t)
	const export = "vol0?client=vm1&reconnects"
	h.mustWrite(h.newProcess(), export)
	h.quit(h.mustOpen(h.newProcess(), "vol0?client=vm2&takeover"))
	if err := h.write(h.newProcess(), export); err == nil || !strings.Contains(err.Error(), "is barred") {
		t.Errorf("the relay's next child: got %v, want the VM's bar", err)
	}
}

// Bug: a relay's hang-up erased what the client behind it had read, so that client overwrote newer data.
func TestClientBehindARelayKeepsItsView(t *testing.T) {
	h := startVMHost(t)
	const first, second = "vol0?client=vm1&reconnects&token=10", "vol0?client=vm1&reconnects&token=20"
	running := h.mustOpen(h.newProcess(), first)
	if err := running.do(cmdZero); err != nil {
		t.Fatal(err)
	}
	ctx, hangUp := context.WithCancelCause(t.Context())
	defer hangUp(nil)
	d, _, err := h.Open(ctx, &nbd.Client{Addr: "unix:uid=7", PID: h.newProcess(), Since: time.Now()}, second)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(d.ReadAt(ctx, make([]byte, 4096), 0), running.do(cmdZero)); err != nil {
		t.Fatal(err)
	}
	hangUp(io.EOF)
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	if h.write(h.newProcess(), second) == nil {
		t.Error("the second start has written with an outdated view")
	}
}

// Bug: a client over TCP was offered several connections, and its second one was read-only.
func TestOnlyAProcessIsOfferedSeveralConnections(t *testing.T) {
	h := startVMHost(t)
	for _, pid := range []int{0, h.newProcess()} {
		if got := h.mustOpen(pid, "vol0").Export.Flags&flagMultiConn != 0; got != (pid != 0) {
			t.Errorf("pid %d is offered several connections: %t", pid, got)
		}
	}
}

func TestWriterThatCannotBeRecordedIsRefused(t *testing.T) {
	h := startVMHost(t)
	const export = "vol0?client=vm1"
	running := h.newProcess()
	h.mustWrite(running, export)
	h.tenants.saving.Lock() // the first write is being saved
	err := os.Mkdir(h.tenants.path+atomicfile.TempSuffix, 0o700)
	h.tenants.saving.Unlock()
	if err != nil {
		t.Fatal(err)
	}
	if err := h.write(h.newProcess(), export+"&takeover"); err == nil || !strings.Contains(err.Error(), "cannot record a new writer") {
		t.Errorf("a new writer: got %v, want a refusal", err)
	}
	if _, err := h.open(h.newProcess(), export+"&readonly"); err != nil {
		t.Errorf("a new reader: %v", err)
	}
	h.mustWrite(running, export)
}

func TestProcessThatHasLeftIsReleased(t *testing.T) {
	for name, c := range map[string]struct {
		export string
		rules  []config.Permission
	}{
		"the client map does not say that it stays": {export: "vol0?client=vm1&token=5"},
		"it may only read by now":                   {"vol0?client=vm1&token=5&reconnects", []config.Permission{{Name: "vm1", Access: config.AccessReadOnly}}},
		"it may no longer connect":                  {"vol0?client=vm1&token=5&reconnects", []config.Permission{{Name: "vm2"}}},
	} {
		t.Run(name, func(t *testing.T) {
			h := startVMHost(t)
			h.mustWrite(0, c.export)
			h.admission.change(newPermissions(c.rules))
			v := h.server.Volume("vol0")
			before, err := v.ClientMap(t.Context())
			if err != nil || before.Holder() == nil {
				t.Fatalf("the client is not attached (%v)", err)
			}
			r := door.Request{Export: client.ExportName{Volume: "vol0", Token: 5}, ID: v.UUID(), Identity: "vm1", TLSName: "vm1", Stays: true, Process: true}
			// Release fails until the record that ends the attachment is applied.
			for deadline := time.Now().Add(time.Minute); ; {
				err := h.door.Release(t.Context(), r)
				if err == nil {
					break
				}
				if time.Now().After(deadline) {
					t.Fatal(err)
				}
			}
			// The test's connection is still open, so the door may attach it anew.
			if after, err := v.ClientMap(t.Context()); err != nil || after.Live(uint64(before.Holder().Gen)) {
				t.Errorf("the holder is %+v (%v), want its attachment ended", after.Holder(), err)
			}
		})
	}
}

// Bug: a VM that had only read was refused for good once another client had written.
func TestProcessThatHasOnlyReadCanAlwaysReconnect(t *testing.T) {
	h := startVMHost(t)
	const export = "vol0?client=vm1"
	reader := h.newProcess()
	if err := h.mustOpen(reader, export).do(cmdRead); err != nil {
		t.Fatal(err)
	}
	writer := h.newProcess()
	h.mustWrite(writer, "vol0?client=admin")
	again := h.mustOpen(reader, export)
	if err := again.do(cmdRead); err != nil || again.Export.Flags&flagReadOnly != 0 {
		t.Errorf("the reader gets %v, and the flags %#x; want data, and the flags of its first connection", err, again.Export.Flags)
	}
	if err := again.do(cmdZero); !errors.Is(err, syscall.EPERM) {
		t.Errorf("the reader's write: got %v, want EPERM", err)
	}
	h.mustWrite(h.newProcess(), "vol0?client=next&takeover")
	if _, err := h.open(writer, "vol0?client=admin"); err == nil {
		t.Error("a process that has written has reconnected after a takeover")
	}
}

// Bug: any client could write to the volume of a VM that had not written since its migration or restore.
func TestRestoredVMKeepsOthersOut(t *testing.T) {
	for _, export := range []string{"vol0", "vol0?client=vm1"} {
		h := startVMHost(t)
		saved := h.mustOpen(h.newProcess(), export)
		if err := saved.do(cmdZero); err != nil {
			t.Fatal(err)
		}
		h.quit(saved)
		restored := h.mustOpen(h.newProcess(), export)
		for _, other := range []string{"vol0", "vol0?client=vm2"} {
			if h.write(h.newProcess(), other) == nil {
				t.Errorf("%s has written beside %s", other, export)
			}
		}
		if err := restored.do(cmdZero); err != nil {
			t.Errorf("%s: %v", export, err)
		}
	}
}

// quit disconnects the client that is attached to vol0, and waits until that attachment has ended.
func (h vmHost) quit(q qemu) {
	h.t.Helper()
	if err := q.Disconnect(); err != nil {
		h.t.Fatal(err)
	}
	for deadline := time.Now().Add(time.Minute); ; runtime.Gosched() {
		clients, err := h.server.Volume("vol0").ClientMap(h.t.Context())
		if err != nil || time.Now().After(deadline) {
			h.t.Fatalf("the client stays attached (%v)", err)
		}
		if clients.Holder() == nil {
			return
		}
	}
}

// Bug: the target of a paused VM's migration accepted a read-only disk, so the VM could never resume.
func TestQEMUThatMayNotWriteIsRefusedAtItsHandshake(t *testing.T) {
	h := startVMHost(t)
	h.mustWrite(h.newProcess(), "vol0")
	for _, export := range []string{"vol0", "vol0?client=vm2"} {
		for _, pid := range []int{0, h.newProcess()} {
			_, err := h.open(pid, export)
			if text := fmt.Sprint(err); !strings.Contains(text, "holds it") || !strings.Contains(text, "readonly") {
				t.Errorf("%s, pid %d: got %v, want a refusal with the holder and the cure", export, pid, err)
			}
		}
	}
	h.mustOpen(h.newProcess(), "vol0?readonly")
	for _, m := range []manner{likeNBDClient, {blockStatus: true, name: true}} {
		if c, err := m.open(t, h.exports, "vol0"); err != nil || c.Export.Flags&flagReadOnly == 0 {
			t.Errorf("%+v: got %v, want a read-only offer", m, err)
		}
	}
}

func TestServerNamesANamesakeOnAnotherHost(t *testing.T) {
	h := startVMHost(t)
	d, _, err := h.Open(t.Context(), &nbd.Client{Addr: "192.0.2.1"}, "vol0?client=debian&token=5&begin")
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	for _, c := range []struct{ addr, name, want string }{{"192.0.2.2", "debian", "192.0.2.1"}, {"192.0.2.1", "debian", ""}, {"192.0.2.2", "db2", ""}} {
		var got client.Directory
		info, err := h.Describe(t.Context(), &nbd.Client{Addr: c.addr}, "vol0?servers&readonly&client="+c.name)
		if err := errors.Join(err, json.Unmarshal([]byte(info.Description), &got)); err != nil || got.Namesake != c.want {
			t.Errorf("%s at %s: got %q, %v; want %q", c.name, c.addr, got.Namesake, err, c.want)
		}
	}
}
