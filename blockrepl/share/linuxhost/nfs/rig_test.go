package nfs

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime/pprof"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/address"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// The tests on a real kernel run in one guest. Its bridge "lan" is the shares' network, and each client is a network
// namespace with a cable to that bridge. A takeover is a Withdraw and a Start, because the two exports have nothing in
// common but the device and the gateway.State.

// eventuallyMax bounds a wait that only a fault makes long.
const eventuallyMax = time.Minute

// testLease is the lease of a new share. It is the shortest, because tests wait for its end.
const testLease = 10 * time.Second

type rig struct {
	*guesttest.Guest
	kind   export.Kind
	shares int
}

// onKernel runs body in User-mode Linux.
func onKernel(t *testing.T, body func(*rig)) { onGivenKernel(t, guesttest.Kernel{}, body) }

// onBothKernels runs body in User-mode Linux and on one of Debian's cloud kernels, which have other patches and different timing.
func onBothKernels(t *testing.T, cloudKernel string, body func(*rig)) {
	t.Run("uml", func(t *testing.T) { onKernel(t, body) })
	t.Run(cloudKernel, func(t *testing.T) { onGivenKernel(t, guesttest.Kernel{Name: cloudKernel}, body) })
}

// onGivenKernel boots a guest with the bridge, and runs body there.
func onGivenKernel(t *testing.T, kernel guesttest.Kernel, body func(*rig)) {
	guesttest.RunOn(t, []guesttest.Kernel{kernel}, func(*guesttest.Guest) {}, func(g *guesttest.Guest) {
		inGuest = true
		showHang(g)
		g.Shell(`modprobe -a loop nfsv4; ip link add lan address 02:00:00:00:00:09 up type bridge
			ip address add 10.9.0.1/24 dev lan`)
		body(&rig{Guest: g, kind: New(slog.New(slog.NewTextHandler(g.Output(), nil)))})
		if log := g.Shell("dmesg | grep -E 'BUG:|WARNING:|lost [0-9]+ locks' || true"); log != "" {
			g.Errorf("the kernel complains: %s", log)
		}
	})
}

// inGuest is set in the process that runs in the guest.
var inGuest bool

func TestMain(m *testing.M) {
	if request := os.Getenv(requestVariable); request != "" {
		playGateway(request)
		return
	}
	m.Run()
	if inGuest {
		powerOff()
	}
}

// powerOff ends the guest, whose test process cannot exit while it has open files on a share that it cannot reach.
func powerOff() { _ = writeValue("/proc/sysrq-trigger", "o") }

// showHang ends the guest shortly before the test's deadline, because only then is its console shown.
func showHang(g *guesttest.Guest) {
	if deadline, ok := g.Deadline(); ok {
		time.AfterFunc(time.Until(deadline)-3*time.Second, func() {
			_ = pprof.Lookup("goroutine").WriteTo(g.Output(), 1)
			powerOff()
		})
	}
}

func (r *rig) must(err error) { r.Helper(); must(r.T, err) }

// listenAsRpcbind returns a function that reports whether anything has connected to the host's rpcbind.
func (r *rig) listenAsRpcbind() (wasAsked func() bool) {
	r.Helper()
	rpcbind, err := net.Listen("unix", "/run/rpcbind.sock")
	r.must(err)
	r.Cleanup(func() { rpcbind.Close() })
	var asked atomic.Bool
	go func() {
		for conn, err := rpcbind.Accept(); err == nil; conn, err = rpcbind.Accept() {
			asked.Store(true)
			conn.Close()
		}
	}()
	return asked.Load
}

// eventually polls, because the kernel announces none of what these tests wait for.
func (r *rig) eventually(what string, happened func() bool) {
	r.Helper()
	ctx, cancel := context.WithTimeout(r.Context(), eventuallyMax)
	defer cancel()
	for !happened() {
		if !clock.Sleep(ctx, 20*time.Millisecond) {
			r.Fatalf("waited in vain until %s", what)
		}
	}
}

type testShare struct {
	*rig
	request export.Request
	image   string
	state   *memoryState
	export  export.Export
}

// newShare returns a share on a volume that is all zeroes. The nth share has the address 10.9.0.(200+n).
func (r *rig) newShare(sizeMiB int) *testShare {
	r.shares++
	s := &testShare{rig: r, image: fmt.Sprint("/run/image", r.shares), state: &memoryState{}}
	s.request = export.Request{Dir: fmt.Sprint("/run/share ", r.shares), State: s.state}
	s.request.Device = r.Shell("truncate -s %dM %s; losetup --find --show %[2]s", sizeMiB, s.image)
	s.request.IsAllZeroes = func(context.Context) (bool, error) {
		var stat unix.Stat_t
		err := unix.Stat(s.image, &stat)
		return stat.Blocks == 0, err
	}
	share := &s.request.Share
	share.Volume = fmt.Sprint("files", r.shares)
	share.Serial = fmt.Sprintf("%032x", 0xabc0+r.shares)
	share.LeaseSeconds = int(testLease.Seconds())
	share.SizeBytes = int64(sizeMiB) << 20
	share.Address = netip.MustParsePrefix(fmt.Sprintf("10.9.0.%d/24", 200+r.shares))
	share.Allow = []netip.Prefix{share.Address.Masked()}
	r.must(os.Mkdir(s.request.Dir, 0o700))
	return s
}

func (s *testShare) dir() shareDir { return shareDir(s.request.Dir) }

// serve starts the export, and gives it its address.
func (s *testShare) serve() {
	s.Helper()
	s.start()
	s.setAddress(netlink.AddrAdd)
	s.export.(export.LeaseWatcher).Renewed(time.Hour)
}

func (s *testShare) start() {
	s.Helper()
	began := time.Now()
	var err error
	s.export, err = s.kind.Start(s.Context(), s.request)
	s.must(err)
	s.Logf("Start took %v", time.Since(began).Round(time.Millisecond))
}

func (s *testShare) setAddress(act func(netlink.Link, *netlink.Addr) error) {
	s.Helper()
	if !s.request.Share.Address.IsValid() {
		return
	}
	address := s.request.Share.Address
	link, err := netlink.LinkByName("lan")
	s.must(err)
	own := &net.IPNet{IP: address.Addr().AsSlice(), Mask: net.CIDRMask(address.Bits(), address.Addr().BitLen())}
	s.must(act(link, &netlink.Addr{IPNet: own, Flags: unix.IFA_F_NOPREFIXROUTE | unix.IFA_F_NODAD}))
}

// withdraw checks that nothing is left, and that the device is free.
func (s *testShare) withdraw() {
	s.Helper()
	began := time.Now()
	ctx, cancel := context.WithTimeout(s.Context(), 25*time.Second) // the kernel would give up on an upcall after 30 seconds
	defer cancel()
	s.must(s.kind.Withdraw(ctx, s.request.Share.Serial, s.request.Dir))
	s.Logf("Withdraw took %v", time.Since(began).Round(time.Millisecond))
	if left, err := os.ReadDir(s.request.Dir); err != nil || len(left) > 0 {
		s.Fatalf("Withdraw has left %v: %v", left, err)
	}
}

func (s *testShare) isDeviceFree() bool {
	device, err := os.OpenFile(s.request.Device, os.O_RDONLY|os.O_EXCL, 0)
	device.Close()
	return err == nil
}

// leave is the first half of a planned move.
func (s *testShare) leave() {
	s.Helper()
	s.export.(export.Drainer).Drain(s.Context())
	s.setAddress(netlink.AddrDel)
	s.withdraw()
	if !s.isDeviceFree() {
		s.Fatal("the device is still in use")
	}
}

// crash loses what a gateway loses in a power cut: the cache of its file system, and the chance to store anything.
func (s *testShare) crash() {
	s.Helper()
	s.setAddress(netlink.AddrDel)
	s.must(shutDown(s.dir().volume(), shutDownAtOnce))
	stored, _ := s.state.Load(s.Context())
	s.state = &memoryState{data: stored}
	s.request.State = s.state
	s.withdraw()
}

// refuses checks the error of Start.
func (s *testShare) refuses(want string) {
	s.Helper()
	if _, err := s.kind.Start(s.Context(), s.request); err == nil || !strings.Contains(err.Error(), want) {
		s.Fatalf("Start: got %v, want %q", err, want)
	}
	s.withdraw()
}

func (s *testShare) inGrace() bool {
	_, inGrace := s.export.(*server).ledger.missing()
	return inGrace
}

type testClient struct {
	*rig
	name      string
	namespace string // "" for the host's
}

// newClient returns a client with the address 10.9.0.number.
func (r *rig) newClient(number int) testClient {
	name := fmt.Sprint("client", number)
	r.Shell(`ip netns add %[1]s; ip link add %[1]s up master lan type veth peer name eth0 netns %[1]s
		printf 'address add 10.9.0.%[2]d/24 dev eth0\nlink set eth0 up\n' | ip -n %[1]s -batch -`, name, number)
	return testClient{rig: r, name: name, namespace: "/run/netns/" + name}
}

func (c testClient) tryMount(s *testShare, options string) (string, error) {
	server := s.export.Listener().Address.Addr()
	path := filepath.Join("/fs", c.name, s.request.Share.Volume)
	c.must(os.MkdirAll(path, 0o755))
	if server.Is6() {
		options += ",proto=tcp6"
	}
	return path, address.OnOwnThread(func() error {
		if c.namespace != "" {
			namespace, err := os.Open(c.namespace)
			if err != nil {
				return err
			}
			defer namespace.Close()
			if err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err != nil {
				return err
			}
		}
		if err := unix.Unshare(unix.CLONE_NEWUTS); err != nil {
			return err
		}
		if err := unix.Sethostname([]byte(c.name)); err != nil {
			return err
		}
		// The kernel's log names only the server, so each client has another name for the server.
		return unix.Mount("server-of-"+c.name+":/", path, "nfs4", 0, fmt.Sprintf("%s,addr=%s,clientaddr=0.0.0.0", options, server))
	})
}

func (c testClient) mount(s *testShare) string {
	c.Helper()
	path, err := c.tryMount(s, "vers=4.2")
	c.must(err)
	return path
}

// visit makes a client ask the server, so that it notices a takeover at once.
func (r *rig) visit(mounts ...string) {
	r.Helper()
	for _, mount := range mounts {
		r.must(unix.Statfs(mount, new(unix.Statfs_t)))
	}
}

func (r *rig) open(path string) *os.File {
	r.Helper()
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o666)
	r.must(err)
	return f
}

func tryLock(f *os.File) error {
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
}

// isLockedAgainst checks that holder can still use its lock, and that rival cannot have it.
func (r *rig) isLockedAgainst(holder, rival *os.File) {
	r.Helper()
	_, err := holder.WriteString("still mine\n")
	r.must(err)
	r.must(holder.Sync())
	if err := tryLock(rival); err != unix.EAGAIN {
		r.Fatalf("another client's attempt to lock: got %v, want EAGAIN", err)
	}
}

func (r *rig) holds(path string, want []byte) {
	r.Helper()
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
		r.Fatalf("%s holds %.20q, want %.20q: %v", path, got, want, err)
	}
}
