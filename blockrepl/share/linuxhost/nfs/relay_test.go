package nfs

import (
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
	"golang.org/x/sys/unix"
)

// answerReads stands in for nfsd. It answers each call of 24 bytes with as many bytes as the call's last word asks for.
func answerReads(listener net.Listener) {
	for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
		go func() {
			defer conn.Close()
			call := make([]byte, 24)
			reply := make([]byte, markBytes+1<<20)
			for {
				if _, err := io.ReadFull(conn, call); err != nil {
					return
				}
				count := binary.BigEndian.Uint32(call[20:])
				binary.BigEndian.PutUint32(reply, lastFragment|count)
				conn.Write(reply[:markBytes+count])
			}
		}()
	}
}

// timeReads returns the time and the process's processor time for each of count reads.
func timeReads(t *testing.T, conn net.Conn, sizeBytes uint32, count int) (wall, processor time.Duration) {
	used := func() time.Duration {
		var usage unix.Rusage
		must(t, unix.Getrusage(unix.RUSAGE_SELF, &usage))
		return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	call, _ := binary.Append(nil, binary.BigEndian, []uint32{lastFragment | 20, 1, typeCall, 2, 100003, sizeBytes})
	reply := make([]byte, markBytes+sizeBytes)
	began, before := time.Now(), used()
	for range count {
		_, err := conn.Write(call)
		must(t, err)
		_, err = io.ReadFull(conn, reply)
		must(t, err)
	}
	return time.Since(began) / time.Duration(count), (used() - before) / time.Duration(count)
}

// The emulated kernels overstate what a process costs. So this prints the relay's cost on this host's own kernel.
func TestKernelCostOfTheRelay(t *testing.T) {
	guesttest.Campaign(t)
	guesttest.Isolate(t, func() {
		guesttest.Shell(t, "mount -t tmpfs run /run; ip link add lan up type veth peer name switch; ip address add 10.9.0.1/24 dev lan")
		share := netip.MustParsePrefix("10.9.0.200/24")
		n, err := makeNetwork("/run", share.Addr())
		must(t, err)
		defer n.close()
		var inside net.Listener
		must(t, inNamespace("/run", func() (err error) {
			inside, err = net.Listen("tcp4", fmt.Sprint(":", port))
			return err
		}))
		defer inside.Close()
		go answerReads(inside)
		r, err := startRelay(t.Context(), slog.Default(), "/run", share)
		must(t, err)
		defer r.close()
		guesttest.Shell(t, "ip address add 10.9.0.200/24 dev lan")
		direct, err := dialNfsd(t.Context(), "/run", netip.MustParseAddrPort("10.9.0.11:0"), r.address)
		must(t, err)
		defer direct.Close()
		relayed, err := net.Dial("tcp", r.address.String())
		must(t, err)
		defer relayed.Close()

		const rounds = 15
		for sizeBytes, count := range map[uint32]int{4 << 10: 2000, 1 << 20: 100} {
			var wall, processor [2][]time.Duration
			for turn := range 2 * rounds {
				w, p := timeReads(t, []net.Conn{direct, relayed}[turn%2], sizeBytes, count)
				wall[turn%2] = append(wall[turn%2], w)
				processor[turn%2] = append(processor[turn%2], p)
			}
			for i, way := range []string{"direct", "relayed"} {
				slices.Sort(processor[i])
				t.Logf("%d bytes, %s: %v in the best round; processor time %v in the median round", sizeBytes, way, slices.Min(wall[i]), processor[i][rounds/2])
			}
		}
	})
}
