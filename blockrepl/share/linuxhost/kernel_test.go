package linuxhost

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/attach"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/daemon"
	"github.com/urfave/cli/v2"
)

const (
	testNBD   = client.Addr("10.77.0.1:10809")
	testAdmin = client.Addr("10.77.0.1:10811")
	testPort  = 3260
)

// runServer runs a server with the volume vol0 outside the guests, until the test ends.
func runServer(g *guesttest.Guest) {
	ctx, stop := context.WithCancel(context.Background())
	app := &cli.App{Flags: config.Flags(), Action: func(c *cli.Context) error {
		return daemon.Run(ctx, daemon.Options{Load: func() (*config.Config, error) { return config.Load(c) }, Log: io.Discard})
	}}
	words := []string{"serve", "--cluster", "lab", "--id", "a", "--data", filepath.Join(g.TempDir(), "data"), "--insecure",
		"--nbd", string(testNBD), "--peers", "127.0.0.1:0", "--admin", string(testAdmin), "--volume", "vol0 size=8MiB"}
	ended := make(chan error, 1)
	go func() { ended <- app.Run(words) }()
	g.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			g.Error("the server:", err)
		}
	})
	await(g.T, "the server has its volume", func() bool {
		disk, err := (&client.Opener{ReadOnly: true}).Open(g.Context(), "vol0", testNBD)
		return err == nil && disk.Close() == nil
	})
	g.Tell("serving")
}

func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(patience); !done(); <-tick.C {
		if time.Now().After(end) {
			t.Fatalf("waited %s until %s", patience, what)
		}
	}
}

// fakeServer is a kind and a layer. Like the kernel's servers, it keeps the device open and cannot be withdrawn while a
// request hangs. It outlives a Host, as they outlive a process.
type fakeServer struct {
	failAt string // the step that fails after doing its work

	mu       sync.Mutex
	steps    []string
	request  export.Request
	device   *os.File
	echo     net.Listener
	requests sync.WaitGroup
}

func (s *fakeServer) step(name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.steps = append(s.steps, name)
	if name == s.failAt {
		return errors.New("injected failure")
	}
	return nil
}

func (s *fakeServer) takeSteps() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	steps := strings.Join(s.steps, " ")
	s.steps = nil
	return steps
}

func (s *fakeServer) Check(gateway.Share) error { return nil }

func (s *fakeServer) Start(_ context.Context, request export.Request) (_ export.Export, err error) {
	s.request = request
	if s.device, err = os.OpenFile(request.Device, os.O_RDWR|os.O_SYNC|os.O_EXCL, 0); err != nil {
		return nil, err
	}
	if s.echo, err = startEcho(fmt.Sprint(":", testPort)); err != nil {
		return nil, err
	}
	return fakeExport{s}, s.step("start")
}

func (s *fakeServer) Withdraw(context.Context, string, string) error {
	s.requests.Wait()
	if s.device != nil {
		s.device.Close()
		s.echo.Close()
	}
	return s.step("withdraw")
}

func (s *fakeServer) Open(_ context.Context, request export.Request) (export.Request, error) {
	return request, s.step("open")
}
func (s *fakeServer) Resize(context.Context, gateway.Share, string) error { return s.step("resize") }
func (s *fakeServer) Close(context.Context, string, string) error         { return s.step("close") }

// write starts a write to the device, and returns the channel for its result.
func (s *fakeServer) write(text string) <-chan error {
	result := make(chan error, 1)
	s.requests.Go(func() {
		_, err := s.device.WriteAt(fmt.Appendf(nil, "%-4096s", text), 0)
		result <- err
	})
	return result
}

type fakeExport struct{ *fakeServer }

func (e fakeExport) Listener() export.Listener {
	return export.Listener{Address: netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), testPort)}
}
func (e fakeExport) Update(context.Context, gateway.Share) error { return e.step("update") }
func (e fakeExport) Check() error                                { return nil }
func (e fakeExport) Drain(context.Context)                       { e.step("drain") }

// gatewayRig is a Host in a guest.
type gatewayRig struct {
	*testing.T
	server *fakeServer
	host   *Host
	share  gateway.Share
}

func newGatewayRig(t *testing.T) *gatewayRig {
	r := &gatewayRig{T: t, server: &fakeServer{}, share: validShare()}
	r.restart()
	return r
}

// restart ends the Host as kill -9 would, and opens another.
func (r *gatewayRig) restart() {
	if r.host != nil {
		if held := r.host.holding(testSerial); held != nil && held.device != nil {
			held.device.Stop()
			<-held.device.Ended()
		}
		check(r.T, r.host.Close())
	}
	r.host = openHost(r.T, Options{RunDir: DefaultRunDir, NBD: testNBD, Kinds: map[client.ShareKind]export.Kind{client.ShareNVMe: r.server, client.ShareNFS: r.server}, Layer: r.server})
}

func (r *gatewayRig) take() gateway.Holding {
	r.Helper()
	check(r.T, r.host.Check(r.share))
	held, err := r.host.Take(r.Context(), r.share, "gateway")
	check(r.T, err)
	return held
}

func (r *gatewayRig) serve() gateway.Holding {
	r.Helper()
	held := r.take()
	check(r.T, held.Export(r.Context(), r.share, nil))
	check(r.T, held.Renew(time.Minute, nil))
	return held
}

func (r *gatewayRig) hasAddress() bool {
	addresses, err := net.InterfaceAddrs()
	check(r.T, err)
	return slices.ContainsFunc(addresses, func(a net.Addr) bool { return a.String() == "10.77.0.200/24" })
}

func (r *gatewayRig) wantNothingLeft(steps string) {
	r.Helper()
	if got := r.server.takeSteps(); got != steps {
		r.Errorf("steps: got %q, want %q", got, steps)
	}
	await(r.T, "the device is free", func() bool { return len(attach.BackendIDs()) == 0 })
	if left := guesttest.Shell(r.T, "ls "+DefaultRunDir+"; ip rule | grep blackhole || true"); left != "lock" || r.hasAddress() {
		r.Errorf("the address is there: %v; left are: %s", r.hasAddress(), left)
	}
	if got := guesttest.Shell(r.T, "cat /proc/sys/net/ipv4/conf/"+guesttest.Link+"/arp_announce"); got != "0" {
		r.Errorf("arp_announce is left at %s", got)
	}
}

// wantHanging fails the test if a write ends within twice the time after which the kernel resends it.
func (r *gatewayRig) wantHanging(write <-chan error) {
	r.Helper()
	select {
	case err := <-write:
		r.Fatalf("the write has ended with %v, but must hang", err)
	case <-time.After(500 * time.Millisecond):
	}
}

func TestKernelHostServesAndWithdraws(t *testing.T) {
	guesttest.RunBeside(t, runServer, func(g *guesttest.Guest) {
		g.Await("serving")
		g.Run("a planned life", testPlannedLife)
		g.Run("the volume is lost", testLoss)
		g.Run("a port", testRelayedPort)
	})
}

func testPlannedLife(t *testing.T) {
	r := newGatewayRig(t)
	other, err := os.Open("/dev/nbd0") // the kernel does not attach a device that is open
	check(t, err)
	defer other.Close()
	guesttest.Shell(t, "mkdir -p /etc/blockrepl; touch /etc/blockrepl/attach-nbd1")
	r.share.BlockSize = 4096
	held := r.take()
	if err := held.Renew(time.Minute, nil); err == nil || r.hasAddress() {
		t.Errorf("a lease before the export: got %v", err)
	}
	if _, err := r.host.Take(t.Context(), r.share, "gateway"); err == nil {
		t.Error("the share was taken twice")
	}
	check(t, held.Export(t.Context(), r.share, nil))
	check(t, held.Renew(time.Minute, nil))
	device := r.server.request.Device
	blockBytes := guesttest.Shell(t, "cat /sys/block/nbd2/queue/logical_block_size")
	if device != "/dev/nbd2" || blockBytes != "4096" || !r.hasAddress() || !strings.HasPrefix(held.Tenure(), "tenure 1 ") {
		t.Errorf("device %s, blocks of %s bytes, address %v, tenure %q", device, blockBytes, r.hasAddress(), held.Tenure())
	}
	for _, want := range []bool{true, false} {
		if got, err := r.server.request.IsAllZeroes(t.Context()); got != want || err != nil {
			t.Errorf("all zeroes: got %v, %v, want %v", got, err, want)
		}
		check(t, <-r.server.write("first"))
	}

	r.share.SizeBytes = 16 << 20
	_, err = client.New(testAdmin).Resize(t.Context(), "vol0", client.ResizeRequest{SizeBytes: r.share.SizeBytes})
	check(t, err)
	check(t, held.Update(t.Context(), r.share))
	if got := attach.DeviceSize(device); got != r.share.SizeBytes {
		t.Errorf("the device has %d bytes", got)
	}
	check(t, held.Check())
	check(t, held.Release(t.Context(), false))
	check(t, held.Release(t.Context(), true))
	r.wantNothingLeft("open start resize update drain withdraw close")

	r.share.VolumeID = "01234567-89ab-cdef-0123-456789abcdef"
	if _, err := r.host.Take(t.Context(), r.share, "gateway"); err == nil {
		t.Error("another volume of the same name was taken")
	}
	r.wantNothingLeft("")
}

func testLoss(t *testing.T) {
	r := newGatewayRig(t)
	held := r.serve()
	next, err := (&client.Opener{Client: "next", Takeover: true}).Open(t.Context(), "vol0", testNBD)
	check(t, err)
	defer next.Close()
	write := r.server.write("stale")
	select {
	case <-held.Lost():
	case <-time.After(patience):
		t.Fatal("the loss was not noticed")
	}
	if err := held.Renew(time.Minute, nil); !errors.Is(err, client.ErrLost) || r.hasAddress() {
		t.Errorf("a lease after the loss: got %v, and the address is there: %v", err, r.hasAddress())
	}
	r.wantHanging(write)
	check(t, held.Release(t.Context(), true))
	if <-write == nil {
		t.Error("the stale write succeeded")
	}
	r.wantNothingLeft("open start withdraw close")
	data := make([]byte, 5)
	if _, err := next.ReadAt(data, 0); err != nil || string(data) == "stale" {
		t.Errorf("the volume holds %q: %v", data, err)
	}
}

func testRelayedPort(t *testing.T) {
	r := newGatewayRig(t)
	r.share.ShareSpec = client.ShareSpec{Kind: client.ShareNFS, Port: 2049, Allow: networks("127.0.0.0/8")}
	r.share.Target = ""
	held := r.serve()
	conn, err := dialFrom("127.0.0.2", "127.0.0.1:2049")
	check(t, err)
	defer conn.Close()
	check(t, echoByte(conn, patience))
	r.share.Allow = networks("127.0.0.3/32")
	check(t, held.Update(t.Context(), r.share))
	if err := readByte(conn, patience); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a client that is not allowed any more: got %v", err)
	}
	check(t, held.Release(t.Context(), false))
	r.wantNothingLeft("open start update drain withdraw close")
}

func TestKernelHostSurvivesFaults(t *testing.T) {
	guesttest.Campaign(t)
	guesttest.RunBeside(t, runServer, func(g *guesttest.Guest) {
		g.Await("serving")
		g.Run("a crash after each step", testCrashes)
		g.Run("another program disconnects the device", testForeignDisconnect)
		g.Run("the volume does not grow", testStuckResize)
		g.Run("no server answers", func(t *testing.T) {
			r := newGatewayRig(t)
			held := r.serve()
			g.Unplug(1)
			write := r.server.write("late")
			r.wantHanging(write)
			check(t, held.Release(t.Context(), false))
			if <-write == nil {
				t.Error("a write succeeded without a server")
			}
			r.wantNothingLeft("open start drain withdraw close")
		})
	})
}

func testCrashes(t *testing.T) {
	r := newGatewayRig(t)
	for _, c := range []struct {
		name, failAt, steps string
		before              func()
	}{
		{"attached", "", "", func() { r.take() }},
		{"in the layer", "open", "open close", func() { r.take().Export(t.Context(), r.share, nil) }},
		{"in the export", "start", "open start withdraw close", func() { r.take().Export(t.Context(), r.share, nil) }},
		{"serving", "", "open start withdraw close", func() { r.serve() }},
		{"silent", "", "open start withdraw close", func() { r.serve().Silence() }},
		{"withdrawing", "withdraw", "open start withdraw withdraw close", func() { r.serve().Release(t.Context(), true) }},
		{"closing", "close", "open start withdraw close withdraw close", func() { r.serve().Release(t.Context(), true) }},
	} {
		t.Log(c.name)
		r.server.failAt = c.failAt
		c.before()
		r.server.failAt = ""
		r.restart()
		check(t, r.host.CleanUp(t.Context()))
		check(t, r.host.CleanUp(t.Context()))
		r.wantNothingLeft(c.steps)
	}

	// Another program has attached the same device since the crash.
	r.take()
	r.restart()
	n, err := readNote(filepath.Join(DefaultRunDir, testSerial))
	check(t, errors.Join(err, attach.Cut(n.BackendID)))
	await(t, "the device is free", func() bool { return len(attach.BackendIDs()) == 0 })
	other, err := attach.Hold(t.Context(), attach.HoldOptions{Volume: "vol0", Server: testNBD, Client: "other", BackendID: "other", Out: io.Discard})
	check(t, err)
	check(t, r.host.CleanUp(t.Context()))
	guesttest.Shell(t, "dd status=none count=1 iflag=direct of=/dev/null if="+other.Device)
	other.Stop()
	check(t, attach.Cut("other"))
	r.wantNothingLeft("")
}

func testForeignDisconnect(t *testing.T) {
	r := newGatewayRig(t)
	held := r.serve()
	check(t, attach.Cut(held.(*holding).backendID))
	await(t, "the share is silent and failed", func() bool { return !r.hasAddress() && held.Check() != nil })
	check(t, held.Release(t.Context(), true))
	r.wantNothingLeft("open start withdraw close")
}

func testStuckResize(t *testing.T) {
	r := newGatewayRig(t)
	r.share.SizeBytes = 1 << 30
	held := r.serve()
	if got := r.server.request.Share.SizeBytes; got != 8<<20 {
		t.Errorf("the export was told of %d bytes", got)
	}
	if err := held.Update(t.Context(), r.share); err == nil {
		t.Error("the update reports no error")
	}
	check(t, held.Release(t.Context(), false))
	r.wantNothingLeft("open start update drain withdraw close")
}
