package placement

import (
	"fmt"
	"testing"
)

func TestCordonedServersDoNotCountTowardTheDefaults(t *testing.T) {
	for _, c := range []struct {
		servers string // o: open, c: cordoned, m: in maintenance
		copies  int
		want    string
	}{
		{"o", 0, "1+0"}, {"oo", 0, "2+0"}, {"oooo", 0, "3+0"}, {"ooo", 2, "2+1"},
		{"oooc", 0, "3+0"}, {"ooc", 0, "2+0"}, {"ooc", 2, "2+0"}, {"ooc", 3, "3+0"},
		{"occ", 0, "2+0"}, {"oom", 0, "3+0"},
	} {
		var servers []Server
		for _, state := range c.servers {
			servers = append(servers, Server{Unfit: map[rune]string{'c': Cordoned, 'm': InMaintenance}[state]})
		}
		copies, witnesses := Shape(servers, c.copies)
		if got := fmt.Sprintf("%d+%d", copies, witnesses); got != c.want {
			t.Errorf("%s, %d copies: got %s, want %s", c.servers, c.copies, got, c.want)
		}
	}
}
