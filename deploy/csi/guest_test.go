package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/blockrepl/blockrepl/blockrepl/front/attach"
	"golang.org/x/sys/unix"
)

// Inside a machine the test binary runs as the guest. It takes calls from the test, and carries unix sockets across
// the network in both directions, so that a server outside appears as the server on the machine's own host.

const (
	rpcPort    = ":80"
	relayPort  = ":81"
	blockBytes = 4096
)

func guestMain() error {
	relay, err := net.Listen("tcp", relayPort)
	if err != nil {
		return err
	}
	go serveRelay(relay)
	calls, err := net.Listen("tcp", rpcPort)
	if err != nil {
		return err
	}
	if err := rpc.Register(&Guest{drivers: map[string]*exec.Cmd{}}); err != nil {
		return err
	}
	rpc.Accept(calls)
	return nil
}

// serveRelay connects each client to the unix socket that its first line names.
func serveRelay(ln net.Listener) {
	for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
		go func() {
			defer c.Close()
			in := bufio.NewReader(c)
			path, _ := in.ReadString('\n')
			if to, err := net.Dial("unix", strings.TrimSpace(path)); err == nil {
				splice(c, in, to)
			}
		}()
	}
}

// forward connects each client to the unix socket of the same path at a relay.
func forward(ln net.Listener, relay string) {
	for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
		go func() {
			defer c.Close()
			if to, err := net.Dial("tcp", relay); err == nil {
				fmt.Fprintln(to, ln.Addr())
				splice(c, c, to)
			}
		}()
	}
}

// splice copies both ways until either side ends.
func splice(a net.Conn, fromA io.Reader, b net.Conn) {
	go func() {
		io.Copy(b, fromA)
		b.Close()
	}()
	io.Copy(a, b)
}

// Guest has the calls. Each takes and returns strings.
type Guest struct {
	mu      sync.Mutex
	drivers map[string]*exec.Cmd // by log file
}

// Forward makes the socket args[0] lead to the relay args[1].
func (*Guest) Forward(args []string, _ *string) error {
	ln, err := net.Listen("unix", args[0])
	if err == nil {
		go forward(ln, args[1])
	}
	return err
}

// Run runs a program.
func (*Guest) Run(args []string, out *string) error {
	text, err := exec.Command(args[0], args[1:]...).CombinedOutput()
	if *out = string(text); err != nil {
		return fmt.Errorf("%s: %w: %s", args, err, text)
	}
	return nil
}

// Start starts a driver that logs to args[0].
func (g *Guest) Start(args []string, _ *string) (err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.drivers[args[0]], err = launch(args[0], args[1:], driverVariable+"=1")
	return err
}

// Kill kills the driver that logs to args[0].
func (g *Guest) Kill(args []string, _ *string) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.drivers[args[0]].Process.Kill()
	g.drivers[args[0]].Wait()
	return nil
}

// Stop ends the driver with that log as kubelet does, and fails unless that driver exits with 0.
func (g *Guest) Stop(args []string, _ *string) error {
	g.mu.Lock()
	driver := g.drivers[args[0]]
	g.mu.Unlock()
	driver.Process.Signal(syscall.SIGTERM)
	return driver.Wait()
}

func (*Guest) Mkdir(args []string, _ *string) error  { return os.MkdirAll(args[0], 0o750) }
func (*Guest) Remove(args []string, _ *string) error { return os.Remove(args[0]) }

// Kind returns a path's type as csi-sanity names it.
func (*Guest) Kind(args []string, out *string) error {
	switch info, err := os.Stat(args[0]); {
	case err != nil:
		*out = "not_found"
	case info.IsDir():
		*out = "directory"
	default:
		*out = "other"
	}
	return nil
}

// Devices lists the attached devices.
func (*Guest) Devices(_ []string, out *string) error {
	for path := range attach.BackendIDs() {
		*out += path + " "
	}
	return nil
}

// Busy succeeds if a device has a request in flight.
func (*Guest) Busy([]string, *string) error {
	for path := range attach.BackendIDs() {
		if text, _ := os.ReadFile("/sys/block/" + filepath.Base(path) + "/inflight"); bytes.ContainsAny(text, "123456789") {
			return nil
		}
	}
	return errors.New("no request is in flight")
}

// Block writes args[1], if given, to the first block of the file args[0], or else reads that block. Both bypass the
// page cache.
func (*Guest) Block(args []string, out *string) error {
	block, err := unix.Mmap(-1, 0, blockBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE) // aligned
	if err != nil {
		return err
	}
	defer unix.Munmap(block)
	flags, transfer := os.O_RDONLY, (*os.File).Read
	if len(args) > 1 {
		flags, transfer = os.O_WRONLY|os.O_CREATE|os.O_SYNC, (*os.File).Write
		copy(block, args[1])
	}
	f, err := os.OpenFile(args[0], flags|unix.O_DIRECT, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = transfer(f, block)
	*out = string(bytes.TrimRight(block, "\x00"))
	return err
}
