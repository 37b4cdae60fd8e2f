package nvme

import (
	"context"
	"errors"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

const (
	// detectionTime stands for the time that a cluster takes to give a silent gateway's share to another.
	detectionTime = 4 * time.Second
	// pauseMax is generous, because three emulated processors share few real ones. The test logs the real pauses.
	pauseMax = 30 * time.Second
)

// A share moves between gateways with different kernels, under the load of a host with native multipath. It uses IPv6,
// because there a connection can still send after its address is gone.
func TestKernelTakeovers(t *testing.T) {
	guesttest.Campaign(t)
	kernels := []guesttest.Kernel{{Name: guesttest.QEMU}, {Name: guesttest.QEMUOld}, {Name: guesttest.QEMU}}
	guesttest.RunOn(t, kernels, serveDisk, firstGateway, secondGateway, hostUnderLoad)
}

var moving = testShare("c", "fd00:77::200/64")

// serveDisk serves one disk by NBD at two addresses, so that a gateway can lose one for good and still return.
func serveDisk(g *guesttest.Guest) {
	g.Shell("ip address add 10.77.0.2/24 dev br0")
	server := exec.CommandContext(g.Context(), "nbdkit", "--foreground", "--exit-with-parent", "memory", "16M")
	server.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(g.T, server.Start())
	g.Cleanup(func() { _ = server.Wait() }) // the end of the context kills it
}

func prepareGateway(g *guesttest.Guest) *kind {
	k := newKind(g.T)
	must(g.T, k.Check(moving))
	g.Shell("echo 1 >/proc/sys/net/ipv6/conf/vec0/ndisc_notify; ip address add fd00:77::%d/64 dev vec0 nodad", g.Number)
	g.Shell("nbd-client -b 512 10.77.0.1 10809 /dev/nbd0; nbd-client -b 512 10.77.0.2 10809 /dev/nbd1")
	return k
}

// take serves the share and announces its address. It sends no tickles, so the host finds out by itself.
func take(g *guesttest.Guest, k *kind, device string) *served {
	s := serve(g.T, k, moving, device, guesttest.Link)
	g.Shell("ip link set vec0 address $(cat /sys/class/net/vec0/address)") // with ndisc_notify, this announces all addresses
	return s
}

func firstGateway(g *guesttest.Guest) {
	k := prepareGateway(g)
	s := take(g, k, "/dev/nbd0")
	g.Tell("served")

	g.Await("move")
	s.withdraw()
	g.Tell("withdrawn")

	g.Await("lost")
	take(g, k, "/dev/nbd0")
	g.Tell("taken from the hanging gateway")
}

func secondGateway(g *guesttest.Guest) {
	k := prepareGateway(g)
	empty := describeNvmet(g.T)
	withSecret := moving
	withSecret.Secret.Password = testKey(1)
	if g.Shell("grep -c CONFIG_NVME_TARGET_AUTH=y /boot/config-$(uname -r) || true") == "0" {
		wantError(g.T, k.Check(withSecret), "lacks DH-HMAC-CHAP")
	}
	g.Tell("ready")

	g.Await("withdrawn")
	s := take(g, k, "/dev/nbd0")
	g.Tell("moved")

	g.Await("hang")
	g.Shell("ip route add blackhole 10.77.0.1/32")
	await(g.T, "a request that hangs", func() bool {
		counts, _ := configfs.Read("/sys/block/nbd0/inflight")
		return strings.Trim(counts, "0 ") != ""
	})
	must(g.T, errors.Join(s.Check(), s.Listen(), s.update(), k.Check(moving))) // none of them waits for the device
	s.removeAddress()
	must(g.T, k.CloseConnections(moving.Serial, s.dir))
	brief, cancel := context.WithTimeout(g.Context(), 300*time.Millisecond)
	defer cancel()
	wantError(g.T, k.Withdraw(brief, moving.Serial, s.dir), "finish its requests")
	g.Shell("nbd-client -d /dev/nbd0")
	must(g.T, k.Withdraw(g.Context(), moving.Serial, s.dir))
	wantNvmet(g.T, empty)
	g.Tell("lost")

	g.Await("crashed")
	<-time.After(detectionTime)
	take(g, k, "/dev/nbd1")
	g.Tell("taken from the crashed gateway")
}

func hostUnderLoad(g *guesttest.Guest) {
	g.Shell("modprobe nvme-tcp; ip address add fd00:77::3/64 dev vec0 nodad")
	g.Await("served")
	g.Await("ready")
	device := connect(g.T, moving, alice, "")
	l := startLoad(g.T, device)
	identify := func() string {
		return g.Shell("cd /sys/block/%s; cat uuid nguid wwid device/serial device/model", device)
	}
	first := identify()
	unharmed := func(word string) {
		g.Await(word)
		pause := l.pause()
		g.Logf("%s after a pause of %v", word, pause)
		if got := identify(); pause > pauseMax || got != first {
			g.Fatalf("got a pause of %v and the identity\n%s\nwant at most %v and\n%s", pause, got, pauseMax, first)
		}
	}
	g.Tell("move")
	unharmed("moved")
	g.Tell("hang")
	unharmed("taken from the hanging gateway")
	g.Crash(1)
	g.Tell("crashed")
	unharmed("taken from the crashed gateway")
	l.end()
	disconnect(g.T, alice)
}
