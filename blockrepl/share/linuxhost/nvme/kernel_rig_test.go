package nvme

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

const (
	nvmetDir = configfs.Root + "/nvmet"
	// hostOptions are those that the manual recommends.
	hostOptions = "--reconnect-delay=1 --ctrl-loss-tmo=-1"
	patience    = time.Minute
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func await(t *testing.T, what string, happened func() bool) {
	t.Helper()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(patience); !happened(); <-tick.C {
		if time.Now().After(end) {
			t.Fatalf("waited in vain for %s\n%s", what, guesttest.Shell(t, "dmesg | tail -n 30"))
		}
	}
}

func newKind(t *testing.T) *kind {
	return New(slog.New(slog.NewTextHandler(t.Output(), nil))).(*kind)
}

// served is a share as package linuxhost runs it.
type served struct {
	*target
	t     *testing.T
	share gateway.Share
	link  string
}

// serve starts a share, and gives the link its address.
func serve(t *testing.T, k *kind, share gateway.Share, device, link string) *served {
	t.Helper()
	running, err := k.Start(t.Context(), export.Request{Share: share, Device: device, Dir: t.TempDir()})
	must(t, err)
	s := &served{target: running.(*target), t: t, share: share, link: link}
	s.addAddress()
	return s
}

func (s *served) addAddress() {
	s.t.Helper()
	flags := ""
	if s.share.Address.Addr().Is6() {
		flags = "nodad"
	}
	guesttest.Shell(s.t, fmt.Sprintf("ip address add %s dev %s %s", s.share.Address, s.link, flags))
	must(s.t, s.Listen())
}

func (s *served) removeAddress() {
	s.t.Helper()
	guesttest.Shell(s.t, fmt.Sprintf("ip address del %s dev %s", s.share.Address, s.link))
}

func (s *served) update() error { return s.Update(s.t.Context(), s.share) }

func (s *served) withdraw() {
	s.t.Helper()
	must(s.t, s.kind.CloseConnections(s.share.Serial, s.dir))
	s.removeAddress()
	must(s.t, s.kind.Withdraw(s.t.Context(), s.share.Serial, s.dir))
}

// describeNvmet lists all objects and links, with the attributes that tell them apart.
func describeNvmet(t *testing.T) string {
	t.Helper()
	var lines []string
	must(t, filepath.WalkDir(nvmetDir, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
		case !entry.Type().IsRegular():
			lines = append(lines, path)
		case strings.Contains(" dhchap_key dhchap_ctrl_key enable attr_serial addr_traddr ", " "+entry.Name()+" "):
			value, _ := configfs.Read(path)
			lines = append(lines, path+"="+value)
		}
		return err
	}))
	return strings.Join(lines, "\n")
}

func wantNvmet(t *testing.T, want string) {
	t.Helper()
	if got := describeNvmet(t); got != want {
		t.Fatalf("nvmet has\n%s\nwant\n%s", got, want)
	}
}

// hostID differs between alice and bob, because the kernel wants one id for each name.
func hostID(host string) string { return fmt.Sprintf("00000000-0000-4000-8000-%012d", len(host)) }

// nvmeTool runs a subcommand of nvme-cli that addresses the share, as the given host.
func nvmeTool(command string, share gateway.Share, host, options string) (string, error) {
	line := fmt.Sprintf("%s -t tcp -a %s -s %d --hostnqn=%s --hostid=%s %s", command, share.Address.Addr(), tcpPort, host, hostID(host), options)
	out, err := exec.Command("nvme", strings.Fields(line)...).CombinedOutput()
	return string(out), err
}

func tryConnect(share gateway.Share, host, options string) error {
	out, err := nvmeTool("connect", share, host, "-n "+share.Target+" "+hostOptions+" "+options)
	if err != nil {
		return fmt.Errorf("%s: %w", out, err)
	}
	return nil
}

// connect returns the name of the share's device.
func connect(t *testing.T, share gateway.Share, host, options string) string {
	t.Helper()
	must(t, tryConnect(share, host, options))
	await(t, "the share's device", func() bool { return findDevice(share) != "" })
	return findDevice(share)
}

func findDevice(share gateway.Share) string {
	paths, _ := filepath.Glob("/sys/block/nvme*/uuid")
	for _, path := range paths {
		name := filepath.Base(filepath.Dir(path))
		uuid, _ := configfs.Read(path)
		if strings.ReplaceAll(uuid, "-", "") == share.Serial && exists("/dev/"+name) {
			return name
		}
	}
	return ""
}

// controllerOf returns the directory in sysfs of a host's controller, or "".
func controllerOf(host string) string {
	paths, _ := filepath.Glob("/sys/class/nvme/*/hostnqn")
	for _, path := range paths {
		if name, _ := configfs.Read(path); name == host {
			return filepath.Dir(path)
		}
	}
	return ""
}

func disconnect(t *testing.T, host string) {
	t.Helper()
	must(t, configfs.Write(controllerOf(host)+"/delete_controller", "1"))
}

const (
	loadWriters    = 4
	loadBlocks     = 16 // of each writer
	loadBlockBytes = 32 << 10
)

// load writes numbered blocks past the page cache. Before it overwrites a block it checks the one that it wrote there last.
type load struct {
	t       *testing.T
	rounds  [loadWriters]atomic.Int64
	longest atomic.Int64 // the longest round since the last call of pause, as a time.Duration
	failure atomic.Pointer[error]
	ending  atomic.Bool
	writers sync.WaitGroup
}

func startLoad(t *testing.T, device string) *load {
	t.Helper()
	l := &load{t: t}
	for writer := range loadWriters {
		l.writers.Go(func() {
			if err := l.run(device, writer); err != nil {
				l.failure.CompareAndSwap(nil, &err)
			}
		})
	}
	l.pause()
	return l
}

func (l *load) run(device string, writer int) error {
	file, err := os.OpenFile("/dev/"+device, os.O_RDWR|unix.O_DIRECT|unix.O_DSYNC, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	block, err := unix.Mmap(-1, 0, loadBlockBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE) // aligned
	if err != nil {
		return err
	}
	defer unix.Munmap(block)
	content := func(round int64) []byte {
		return bytes.Repeat(binary.BigEndian.AppendUint64(nil, uint64(round*loadWriters)+uint64(writer)), loadBlockBytes/8)
	}
	tick := time.NewTicker(50 * time.Millisecond) // an emulated processor has no time to spare
	defer tick.Stop()
	for round := int64(0); !l.ending.Load(); round++ {
		<-tick.C
		began := time.Now()
		offset := (int64(writer)*loadBlocks + round%loadBlocks) * loadBlockBytes
		if _, err := file.ReadAt(block, offset); err != nil {
			return err
		}
		if round >= loadBlocks && !bytes.Equal(block, content(round-loadBlocks)) {
			return fmt.Errorf("the block at %d is not what was written there last", offset)
		}
		copy(block, content(round))
		if _, err := file.WriteAt(block, offset); err != nil {
			return err
		}
		took := int64(time.Since(began))
		for longest := l.longest.Load(); took > longest && !l.longest.CompareAndSwap(longest, took); {
			longest = l.longest.Load()
		}
		l.rounds[writer].Add(1)
	}
	return nil
}

// pause waits until every block has been checked again, and returns the longest wait since the last call.
func (l *load) pause() time.Duration {
	l.t.Helper()
	var goals [loadWriters]int64
	for writer := range goals {
		goals[writer] = l.rounds[writer].Load() + loadBlocks + 1
	}
	for writer, goal := range goals {
		await(l.t, "the load", func() bool { return l.rounds[writer].Load() >= goal || l.failure.Load() != nil })
	}
	if err := l.failure.Load(); err != nil {
		l.t.Fatalf("the load has failed: %v\n%s", *err, guesttest.Shell(l.t, "dmesg | tail -n 30"))
	}
	return time.Duration(l.longest.Swap(0)).Round(100 * time.Millisecond)
}

func (l *load) end() {
	l.t.Helper()
	l.pause()
	l.ending.Store(true)
	l.writers.Wait()
}

var errKilled = errors.New("killed")

// dieAfter returns a fault after which no change is made any more, as after kill -9.
func dieAfter(changes int) func() error {
	return func() error {
		changes--
		if changes < 0 {
			return errKilled
		}
		return nil
	}
}
