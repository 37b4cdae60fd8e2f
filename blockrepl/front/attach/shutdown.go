package attach

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"golang.org/x/sys/unix"
)

// Comes from: the server's systemd unit or its pod, when the host shuts down. Does: stops the containers that still use
// volumes, and unmounts the volumes before the server stops. Goes to: the server's own stop.
//
// Ordering the systemd units cannot achieve this, because containers outlive kubelet and their runtime, and systemd
// kills them only after the last unit. Their file systems would then wait for a server that has stopped.

// BackendCSI starts the backend identifiers of the CSI driver's devices.
const BackendCSI = "blockrepl-csi:"

// ShareSourceCSI starts the source of each NFS mount that the CSI driver makes.
const ShareSourceCSI = "blockrepl-csi."

const (
	// shutdownGrace is how long containers have between SIGTERM and SIGKILL, and shutdownWait bounds all of Shutdown's
	// waiting. TimeoutStopSec in the server's systemd unit is longer.
	shutdownGrace = 20 * time.Second
	shutdownWait  = 35 * time.Second
	shutdownPoll  = 200 * time.Millisecond
)

// OfContainers returns the paths of the NBD devices that containers may use: those of the CSI driver, and those whose
// volume's name starts with prefix.
func OfContainers(prefix string) (paths []string) {
	for path, backendID := range BackendIDs() {
		program, volume, _ := strings.Cut(backendID, ":")
		if strings.HasPrefix(backendID, BackendCSI) || strings.HasPrefix(program, "blockrepl") && strings.HasPrefix(volume, prefix) {
			paths = append(paths, path)
		}
	}
	slices.Sort(paths)
	return paths
}

// SharesOfContainers returns the major:minor numbers of the NFS file systems that the CSI driver has mounted on the host.
func SharesOfContainers() (numbers []string) {
	for _, m := range mountsOf("/proc/1") { // without the right to read them, nothing could be unmounted either
		if m.FSType == "nfs4" && strings.HasPrefix(m.Source, ShareSourceCSI) {
			numbers = append(numbers, numberOf(m))
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(numbers)))
}

// Shutdown unmounts the devices, stops the containers that use them, and disconnects the devices. It disconnects even
// those that stay in use, so that their requests fail instead of delaying the shutdown. server is the process id of the
// blockrepl server, which Shutdown never signals. Shutdown also unmounts the shares, from SharesOfContainers, and stops
// their containers, which could not end any more once the network is down.
func Shutdown(ctx context.Context, paths, shares []string, server int, out io.Writer) error {
	k, err := openNBDKernel()
	if err != nil {
		return err
	}
	defer k.close()
	backendIDs := BackendIDs()
	s := &stack{numbers: map[string]bool{}, server: server}
	s.nbdDevice, _ = parseDevice("nbd0") // the name is valid
	for _, number := range shares {
		s.numbers[number] = true
	}
	for _, path := range paths {
		if s.nbdDevice, err = parseDevice(path); err != nil {
			return err
		}
		s.add(filepath.Base(path))
	}
	ctx, cancel := context.WithTimeout(ctx, shutdownWait)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- s.vacate(ctx) }() // in the background, because vacate hangs until the disconnect if a volume has no master
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		s.abortShares(shares)
		err = fmt.Errorf("some volumes were not unmounted, and will replay their journals at the next mount: %w", err)
	}
	for _, path := range paths {
		d, _ := parseDevice(path) // it was parsed above
		if failed := k.cut(d, backendIDs[path]); failed != nil {
			err = errors.Join(err, failed)
			continue
		}
		fmt.Fprintln(out, path, "is detached")
	}
	return err
}

// stack is a set of NBD devices, together with the devices that are stacked on them, such as device-mapper targets.
type stack struct {
	nbdDevice                 // any one of the NBD devices; it supplies the paths of sysfs and procfs
	numbers   map[string]bool // the major:minor numbers of all devices in the stack
	tops      []string        // the paths of the devices that have no other device on top
	server    int
}

func (s *stack) add(name string) {
	if number := readTrimmed(filepath.Join(s.sys, name, "dev")); number != "" {
		s.numbers[number] = true
	}
	holders, _ := os.ReadDir(filepath.Join(s.sys, name, "holders"))
	for _, h := range holders {
		s.add(h.Name())
	}
	if len(holders) == 0 {
		s.tops = append(s.tops, "/dev/"+name)
	}
}

// abortShares makes the requests of the NFS file systems with these numbers fail, because a container cannot end while its
// writes wait for a gateway that has stopped. Linux has the file for that since 6.5, and only while the file system is in use.
func (s *stack) abortShares(numbers []string) {
	for _, number := range numbers {
		_ = os.WriteFile(filepath.Join(s.sys, "../fs/nfs", number, "shutdown"), []byte("1"), 0o200)
	}
}

// vacate unmounts the devices and stops the containers that use them. It returns once no file system and no container
// uses the devices.
func (s *stack) vacate(ctx context.Context) error {
	// A systemd unit's command has a mount namespace of its own, even with the prefix +. From that namespace an unmount
	// does not reach the host, and all the host's processes look like containers. So this thread enters the host's
	// namespace.
	runtime.LockOSThread() // never unlocked, because no other goroutine may get a thread in the host's namespace
	s.unmount()
	if err := s.enterHost(); err != nil {
		return fmt.Errorf("enter the host's mounts: %w", err)
	}
	// Unmount before signalling: it propagates to the host's services, whose copies of the mounts would make them look
	// like containers.
	s.unmount()
	warned := map[int]bool{}
	for began := time.Now(); ; {
		users := s.containers()
		late := time.Since(began) > shutdownGrace
		for _, pid := range users { // an error from Kill means that the process has exited
			if late {
				_ = unix.Kill(pid, unix.SIGKILL)
			} else if !warned[pid] {
				_, warned[pid] = unix.Kill(pid, unix.SIGTERM), true
			}
		}
		if len(users) == 0 {
			if err := s.flush(); !errors.Is(err, unix.EBUSY) {
				return err
			}
		}
		if !clock.Sleep(ctx, shutdownPoll) {
			return ctx.Err()
		}
	}
}

// enterHost moves the calling thread into the host's mount namespace, that of process 1.
func (s *stack) enterHost() error {
	host, err := os.Open(filepath.Join(s.proc, "1/ns/mnt"))
	if err != nil {
		return err
	}
	defer host.Close()
	if err := unix.Unshare(unix.CLONE_FS); err != nil {
		return err
	}
	return unix.Setns(int(host.Fd()), unix.CLONE_NEWNS)
}

// unmount removes the devices' mounts from the namespace of the calling thread.
func (s *stack) unmount() {
	for _, dir := range slices.Backward(s.mountPoints(filepath.Join(s.proc, "thread-self"))) {
		_ = unix.Unmount(dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) // the error is ignored, because flush notices a mount that remains
	}
}

// containers returns the processes in other mount namespaces that have one of the devices mounted or open.
func (s *stack) containers() (pids []int) {
	own, _ := os.Readlink(filepath.Join(s.proc, "thread-self/ns/mnt"))
	mounted := map[string]bool{} // for each mount namespace, whether it has one of the devices mounted
	for _, process := range s.processes() {
		pid, _ := strconv.Atoi(filepath.Base(process))
		space, err := os.Readlink(filepath.Join(process, "ns/mnt"))
		if err != nil || space == own || pid <= 1 || pid == s.server || pid == os.Getpid() {
			continue
		}
		if _, known := mounted[space]; !known {
			mounted[space] = len(s.mountPoints(process)) > 0
		}
		if mounted[space] || hasOpen(process, s.numbers) {
			pids = append(pids, pid)
		}
	}
	return pids
}

// mountPoints returns the directories at which a process sees the devices mounted.
func (s *stack) mountPoints(process string) (dirs []string) {
	for _, m := range mountsOf(process) {
		if s.numbers[numberOf(m)] {
			dirs = append(dirs, m.Mountpoint)
		}
	}
	return dirs
}

// flush writes out the cached blocks of all devices. It returns EBUSY while a device still has a file system mounted;
// an unmount may still be under way after the last user has exited.
func (s *stack) flush() (err error) {
	for _, path := range s.tops {
		f, failed := os.OpenFile(path, os.O_RDONLY|unix.O_EXCL, 0)
		if failed == nil {
			failed = errors.Join(f.Sync(), f.Close())
		}
		err = errors.Join(err, failed)
	}
	return err
}
