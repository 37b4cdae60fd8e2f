package client

import (
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
)

// Addr is where to listen or connect: "host:port" or "unix:/path".
type Addr string

const unixPrefix = "unix:"

// Network returns the network argument for net.Listen and net.Dial.
func (a Addr) Network() string {
	if strings.HasPrefix(string(a), unixPrefix) {
		return "unix"
	}
	return "tcp"
}

// Target is the address without its network.
func (a Addr) Target() string { return strings.TrimPrefix(string(a), unixPrefix) }

// maxUnixPath is the size of sockaddr_un.sun_path without its final NUL.
const maxUnixPath = 107

// Check returns an error if the address is malformed.
func (a Addr) Check() error {
	if a.Network() == "unix" {
		path := a.Target()
		switch {
		case !strings.HasPrefix(path, "/"):
			return fmt.Errorf("address %q: a unix socket needs an absolute path, as \"unix:/run/blockrepl/nbd.sock\"", a)
		case len(path) > maxUnixPath:
			return fmt.Errorf("address %q: the path has %d bytes, the kernel allows %d", a, len(path), maxUnixPath)
		}
		return nil
	}
	host, port, err := net.SplitHostPort(string(a))
	if right := a.bracketed(); right != "" {
		return fmt.Errorf("address %q: write an IPv6 address in brackets, as %q", a, right)
	}
	if err != nil {
		return fmt.Errorf("address %q: want \"host:port\" or \"unix:/path\"", a)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 0 || n > 65535 {
		return fmt.Errorf("address %q: port %q is not a number from 1 to 65535", a, port)
	}
	if strings.ContainsAny(host, " /?#@") || strings.Contains(host, ":") && !isIPv6(host) {
		return fmt.Errorf("address %q: %q is not a host name", a, host)
	}
	return nil
}

// bracketed returns the correct spelling of an IPv6 address that lacks brackets or a port, or "".
func (a Addr) bracketed() string {
	text := strings.NewReplacer("[", "", "]", "").Replace(string(a))
	i := max(strings.LastIndex(text, ":"), 0)
	port, err := strconv.Atoi(strings.TrimPrefix(text[i:], ":"))
	right := net.JoinHostPort(text[:i], strconv.Itoa(port))
	switch {
	case right == string(a):
		return ""
	// A last group of 1000 or more, such as 8080, is more likely a port.
	case isIPv6(text) && (err != nil || port < 1000 || !isIPv6(text[:i])):
		return net.JoinHostPort(text, "PORT")
	case isIPv6(text[:i]) && err == nil:
		return right
	}
	return ""
}

func isIPv6(s string) bool {
	ip, err := netip.ParseAddr(s)
	return err == nil && ip.Is6()
}

// Local reports whether the address is reachable only from this host.
func (a Addr) Local() bool {
	if a.Network() == "unix" {
		return true
	}
	host, _, err := net.SplitHostPort(string(a))
	if err != nil {
		return false
	}
	if host == "localhost" {
		return true
	}
	ip := net.ParseIP(host)
	return ip != nil && ip.IsLoopback()
}

// Reachable reports whether the address can be dialled. A listen address may leave the host or port
// unspecified.
func (a Addr) Reachable() bool {
	host, port, err := net.SplitHostPort(string(a))
	if err != nil || host == "" || port == "0" {
		return false
	}
	ip := net.ParseIP(host)
	return ip == nil || !ip.IsUnspecified()
}
