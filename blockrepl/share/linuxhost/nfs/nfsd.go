package nfs

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/address"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/portal"
	"golang.org/x/sys/unix"
)

// nfsdMutex is held for each call that takes the kernel's mutex of the same name, which all namespaces share. Without it
// this process could not die while nfsd starts: a thread would wait for the kernel's mutex and keep the process's files
// open, and the mutex's holder would wait for an answer from one of these files.
var nfsdMutex sync.Mutex

func mountControlFiles(dir shareDir) error {
	return inNamespace(dir, func() error {
		if err := mountAt(dir.pipes(), "sunrpc", "rpc_pipefs", ""); err != nil {
			return err
		}
		return mountAt(dir.nfsd(), "nfsd", "nfsd", "")
	})
}

// configureNfsd prepares nfsd to listen at an address, which the namespace need not have yet.
func configureNfsd(dir shareDir, address netip.AddrPort, grace time.Duration) error {
	nfsdMutex.Lock()
	defer nfsdMutex.Unlock()
	for _, setting := range []struct{ file, value string }{
		{"versions", "+4.1 +4.2 -4.0 -3 -2"},
		{"nfsv4leasetime", fmt.Sprint(nfsdLease.Seconds())},
		{"nfsv4gracetime", fmt.Sprint(grace.Seconds())},
	} {
		if err := writeValue(dir.nfsd(setting.file), setting.value); err != nil {
			return err
		}
	}
	if err := addListener(dir, address); err != nil {
		return err
	}
	return addListener(dir, renewalAddress)
}

func addListener(dir shareDir, address netip.AddrPort) error {
	return inNamespace(dir, func() error {
		socket, err := listen(address)
		if err != nil {
			return fmt.Errorf("listen at %s: %w", address, err)
		}
		defer unix.Close(socket)
		// With its first socket nfsd connects to /var/run/rpcbind.sock, as the calling thread sees it, and would remove the
		// registrations of the host's own nfsd there.
		if err := unix.Unshare(unix.CLONE_FS); err != nil {
			return os.NewSyscallError("unshare", err)
		}
		if err := unix.Chroot(dir.nfsd()); err != nil {
			return os.NewSyscallError("chroot", err)
		}
		return writeValue("/portlist", strconv.Itoa(socket))
	})
}

func listen(address netip.AddrPort) (socket int, err error) {
	socket, err = portal.Bind(address, func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_IP, unix.IP_FREEBIND, 1) })
	if err != nil {
		return 0, err
	}
	if err = unix.Listen(socket, unix.SOMAXCONN); err != nil {
		unix.Close(socket)
	}
	return socket, err
}

// startThreads starts nfsd, which takes its name from the host name of the process that starts it.
func startThreads(dir shareDir, name string) error {
	nfsdMutex.Lock()
	defer nfsdMutex.Unlock()
	return address.OnOwnThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWUTS); err != nil {
			return os.NewSyscallError("unshare", err)
		}
		if err := unix.Sethostname([]byte(name)); err != nil {
			return os.NewSyscallError("sethostname", err)
		}
		return writeByChild(dir.nfsd("threads"), strconv.Itoa(threads))
	})
}

func stopThreads(dir shareDir) error {
	if !isMountPoint(dir.nfsd()) {
		return nil
	}
	nfsdMutex.Lock()
	defer nfsdMutex.Unlock()
	// Newer kernels, such as 6.12, start nfsd before they set the number of threads, even to 0. An nfsd without a socket would
	// then change the registrations at the host's rpcbind, or fail if no rpcbind runs.
	state, err := readByChild(dir.nfsd("threads"), dir.nfsd("portlist"))
	if err != nil {
		return err
	}
	if state == "0\n" { // no thread and no socket
		return nil
	}
	return writeByChild(dir.nfsd("threads"), "0")
}

// checkThreads returns an error if nfsd has stopped. It does not wait while another share starts or stops.
func checkThreads(dir shareDir) error {
	if !nfsdMutex.TryLock() {
		return nil
	}
	defer nfsdMutex.Unlock()
	count, err := os.ReadFile(dir.nfsd("threads"))
	if err == nil && string(count) == "0\n" {
		return errors.New("something has stopped the share's nfsd")
	}
	return err
}

// writeByChild writes to a control file that waits for the answers to upcalls. This process gives those answers. If it were
// killed while it wrote itself, the write would never end, and so the pipe would stay open and nfsd would wait for ever.
func writeByChild(path, value string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	echo := exec.Command("echo", value)
	echo.Stdout = f
	if err := runChild(echo); err != nil {
		return fmt.Errorf("write %s to %s: %w", value, path, err)
	}
	return nil
}

// readByChild returns the contents of control files, one after the other. Reading them waits for the kernel's mutex. During a
// withdrawal, the child of a killed gateway may hold that mutex, and wait for this process to answer an upcall. So a child
// reads the files, for the reason given at writeByChild.
func readByChild(paths ...string) (string, error) {
	var contents strings.Builder
	cat := exec.Command("cat", paths...)
	cat.Stdout = &contents
	err := runChild(cat)
	return contents.String(), err
}

// runChild runs a program that dies with this process. An error includes what the program has printed.
func runChild(cmd *exec.Cmd) error {
	var output bytes.Buffer
	cmd.Stderr = &output
	if cmd.Stdout == nil {
		cmd.Stdout = &output
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	runtime.LockOSThread() // Pdeathsig is sent when the thread ends that has started the program
	defer runtime.UnlockOSThread()
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd.Args[0], err, bytes.Join(bytes.Fields(output.Bytes()), []byte(" ")))
	}
	return nil
}

// readUpcall waits until the kernel has something to read in f, or until f's deadline. These files do not block: they
// return nothing while no upcall waits.
func readUpcall(f *os.File, buffer []byte) (n int, err error) {
	raw, err := f.SyscallConn()
	if err != nil {
		return 0, err
	}
	waitErr := raw.Read(func(fd uintptr) bool {
		n, err = unix.Read(int(fd), buffer)
		return n != 0
	})
	return n, errors.Join(waitErr, err)
}
