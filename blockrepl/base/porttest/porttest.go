// Package porttest reserves loopback ports for tests that must know a server's address before it starts.
package porttest

import (
	"fmt"
	"syscall"
	"testing"
)

// Reserve returns a loopback address at which nothing listens. Until the test ends, a socket stays bound to it without
// listening, so the kernel picks the port for nobody else. A Go program that names the address can still listen there, and
// again after a restart, because both sockets have SO_REUSEADDR.
func Reserve(t testing.TB) string {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("reserve a port: %v", err)
		}
	}
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	check(err)
	t.Cleanup(func() { check(syscall.Close(fd)) })
	check(syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1))
	check(syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}))
	bound, err := syscall.Getsockname(fd)
	check(err)
	return fmt.Sprint("127.0.0.1:", bound.(*syscall.SockaddrInet4).Port)
}
