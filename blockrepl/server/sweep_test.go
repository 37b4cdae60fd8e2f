package server

import (
	"strings"
	"testing"
)

// Two VMs of one host that had the same disk both wrote to it, and nothing said so.
func TestTwoWritersAtOneAddressAreDetected(t *testing.T) {
	c := newCluster(t, 1, nil)
	c.start(0)
	connect := func(identity string, unnamed bool) *testConn {
		return c.connectAs(0, ClientInfo{Identity: identity, Unnamed: unnamed})
	}
	x := []byte("x")
	later := func(c *testConn) { // as if it had come long after the others began to write
		c.opened = c.opened.Add(2 * clashApart)
	}
	for _, tc := range []struct {
		name string
		play func()
		want bool
	}{
		{"several connections of one client", func() {
			a, b := connect("10.0.0.9", true), connect("10.0.0.9", true)
			a.write(0, x)
			b.write(0, x)
			a.write(0, x)
		}, false},
		{"a new connection after an old one", func() {
			a, b := connect("10.0.0.9", true), connect("10.0.0.9", true)
			a.write(0, x)
			later(b)
			b.write(0, x)
		}, false},
		{"clients with a name", func() {
			a, b := connect("db1", false), connect("db1", false)
			a.write(0, x)
			later(b)
			b.write(0, x)
			a.write(0, x)
		}, false},
		{"two clients", func() {
			a, b := connect("10.0.0.9", true), connect("10.0.0.9", true)
			a.write(0, x)
			later(b)
			b.write(0, x)
			a.write(0, x)
		}, true},
	} {
		tc.play()
		v := c.vol(0)
		v.clients.detectClash()
		if got := strings.Contains(c.status(0).Reason, "10.0.0.9"); got != tc.want {
			t.Errorf("%s: noticed %v, want %v; the status says %q", tc.name, got, tc.want, c.status(0).Reason)
		}
		for _, conn := range v.clients.list() {
			conn.Close()
		}
		v.clients.detectClash()
		if r := c.status(0).Reason; r != "" {
			t.Errorf("%s: when they have gone the status says %q", tc.name, r)
		}
		c.await(0, "free", func(s VolumeStatus) bool { return s.Holder == "" })
	}
}
