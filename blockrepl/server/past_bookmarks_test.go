package server

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/timeline"
)

// bookmarksWait is how long a list waits for other servers.
const bookmarksWait = 1500 * time.Millisecond

// A bookmark that was just removed must not be found at a server that has yet to apply that: its name would be
// refused to the next one.
func TestBookmarkListWaitsForTheCallersPosition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.start(0, 1)
		c.awaitHealthy(0, 1)
		conn, v := c.connect(0, "client"), c.vol(1)
		for _, q := range []struct {
			ahead uint64 // of the applied records
			write time.Duration
			want  time.Duration
		}{{0, 0, 0}, {1, 100 * time.Millisecond, 100 * time.Millisecond}, {1, bookmarksWait, bookmarksWait / 2}} {
			synctest.Wait()
			path := fmt.Sprintf("/v1/volumes/vol0/bookmarks?%s&%s=%d", timeline.OwnOnly, timeline.After, uint64(v.applier.Applied())+q.ahead)
			if q.ahead > 0 {
				time.AfterFunc(q.write, func() { conn.begin(OpWrite, 0, bytes.Repeat([]byte("1"), 512), 0) })
			}
			began := time.Now()
			rec := httptest.NewRecorder()
			apiOf(v.s).ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil))
			if took := time.Since(began); rec.Code != http.StatusOK || took < q.want || took > q.want+10*time.Millisecond {
				t.Errorf("%+v: answer %d after %v", q, rec.Code, took)
			}
			time.Sleep(2 * bookmarksWait) // in the bubble: the write is over
		}
	})
}

// A clone or a backup right after a write must see it on every server, although nobody has applied it yet.
func TestBookmarkListBringsPeersToTheLastAnsweredWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.start(0, 1)
		c.awaitHealthy(0, 1)
		conn := c.connect(0, "client")
		conn.write(0, noise(seeded(t), 4096))
		time.Sleep(time.Minute) // in the bubble: writes gather again
		conn.write(0, noise(seeded(t), 4096))
		answered := c.vol(0).published.committed()
		if got := c.vol(0).applier.Applied(); got >= answered {
			t.Fatalf("the master has applied %d already, so the test shows nothing", got)
		}
		if list, _ := c.vol(0).timeline.AllBookmarks(t.Context()); len(list.Silent) > 0 {
			t.Fatal(list.Silent)
		}
		if got := c.vol(1).applier.Applied(); got < answered {
			t.Errorf("b answered at %d, before write %d", got, answered)
		}
	})
}
