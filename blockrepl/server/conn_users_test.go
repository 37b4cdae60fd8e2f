package server

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestUsersIncludeLiveAndPossiblyLiveClients(t *testing.T) {
	up := func(seconds float64) map[string]float64 { return map[string]float64{"a": 900, "b": seconds} }
	wrote := []writers.Entry{{Identity: "db1", Server: mustID("b"), Attached: true}}
	for name, c := range map[string]struct {
		list     client.BookmarkList
		attached []writers.Entry
		ended    bool
		want     string // "" where nobody is in the way
		awaited  bool
	}{
		"nobody":                       {list: client.BookmarkList{UpSeconds: up(900)}},
		"reads":                        {list: client.BookmarkList{UpSeconds: up(900), Clients: map[string][]string{"a": {"backup"}}}, want: "backup"},
		"its server has started again": {list: client.BookmarkList{UpSeconds: up(3)}, attached: wrote, want: "db1", awaited: true},
		"it has not come back":         {list: client.BookmarkList{UpSeconds: up(16)}, attached: wrote},
		"it came back elsewhere":       {list: client.BookmarkList{UpSeconds: up(16), Clients: map[string][]string{"a": {"db1"}}}, attached: wrote, want: "db1"},
		"its connection broke":         {list: client.BookmarkList{UpSeconds: up(900), Left: map[string][]string{"b": {"db1"}}}, want: "db1", awaited: true},
		"its server may live":          {list: client.BookmarkList{Silent: map[string]string{"b": "no link"}}, attached: wrote, want: "start that server"},
		"its server has ended":         {list: client.BookmarkList{Silent: map[string]string{"b": "no link"}}, attached: wrote, ended: true, want: "db1", awaited: true},
		"this server's own work":       {list: client.BookmarkList{UpSeconds: up(1)}, attached: []writers.Entry{{Identity: RollbackIdentity, Server: mustID("b")}}},
	} {
		u := usersOf(&c.list, c.attached, func(record.ServerID) bool { return c.ended })
		if why := u.Refusal(); !strings.Contains(why, c.want) || (why == "") != (c.want == "") || (len(u.awaited) > 0) != c.awaited {
			t.Errorf("%s: %q, awaited %v, want %q, %v", name, why, u.awaited, c.want, c.awaited)
		}
	}
}

// Bug: a client that ended while its server was dead stood in the way of every rollback.
func TestClientOfADeadServerIsNotAttached(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		c.start(0, 1, 2)
		c.connect(1, "db1").write(0, []byte("old"))
		c.snapshot(0, "old")
		restart := func() {
			for i := range 3 {
				c.kill(i)
			}
			c.start(0, 1, 2)
			c.await(0, "master", func(s VolumeStatus) bool { return s.Master == "a" && s.State == StateHealthy })
		}
		restart()
		lifecycle := make(chan *testConn)
		go func() { // it takes some time to come back, and writes nothing
			time.Sleep(reconnectGrace / 2)
			lifecycle <- c.connect(2, "db1")
		}()
		if _, err := c.rollback(0, `{"to":"old"}`); err == nil || !strings.Contains(err.Error(), "db1") {
			t.Errorf("a rollback below a client that comes back: %v", err)
		}
		conn := <-lifecycle
		conn.Leave()
		conn.Close()
		restart()
		began := time.Now()
		if r, err := c.rollback(0, `{"to":"old"}`); err != nil || !r.Done {
			t.Errorf("a rollback after the client ended: %+v, %v", r, err)
		}
		if took := time.Since(began); took > 2*reconnectGrace {
			t.Errorf("it took %v", took)
		}
	})
}
