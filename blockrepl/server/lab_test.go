package server_test

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// lab is a cluster whose volume has known content and is led by a.
type lab struct {
	*cluster
	data []byte
}

// withLab runs f in a bubble with n servers, of which the first copies hold the volume. Any further one is a
// witness if witness is set, and otherwise no member.
func withLab(t *testing.T, n, copies int, witness bool, f func(t *testing.T, l *lab)) {
	synctest.Test(t, func(t *testing.T) {
		l := &lab{newDiskCluster(t, n, nil), servertest.Noise(servertest.Seeded(t), 1<<20)}
		l.Volume.Size, l.Volume.OnDegraded = 1<<20, roster.Majority
		if witness {
			l.Volume.Witnesses = l.Volume.Servers[copies:]
		}
		l.Volume.Servers = l.Volume.Servers[:copies]
		l.Change = func(o *Options) {
			if !witness && int(o.ID[0]-'a') >= copies {
				o.Volumes = nil
			}
		}
		all := []int{0, 1, 2, 3}
		l.startLinked(all[:n]...)
		conn := l.Connect(0, "client")
		conn.Write(0, l.data)
		conn.Close()
		l.AwaitHealthy(all[:copies]...)
		l.EqualImages(all[:copies]...)
		f(t, l)
	})
}

// call sends an admin request to server i, which need not have the volume.
func call[Report any](l *lab, i int, method, path, body string) (r Report) {
	l.T.Helper()
	rec := httptest.NewRecorder()
	servertest.APIOf(l.Servers[i]).ServeHTTP(rec, httptest.NewRequestWithContext(l.T.Context(), method, path, strings.NewReader(body)))
	if rec.Code != http.StatusOK || json.Unmarshal(rec.Body.Bytes(), &r) != nil {
		l.T.Fatalf("%s %s: %d %s", method, path, rec.Code, rec.Body)
	}
	return r
}

func (l *lab) poll(i int) *client.ClusterVolume {
	st := call[client.ClusterStatus](l, i, "GET", "/v1/status?cluster", "")
	return st.ClusterVolume("vol0")
}

// intact reports whether the image of server i holds the data. It repairs nothing.
func (l *lab) intact(i int) bool {
	got := make([]byte, len(l.data))
	return l.Vol(i).Image.ReadUnchecked(got, 0) == nil && bytes.Equal(got, l.data)
}

// lose kills server i and waits until the others have excluded it.
func (l *lab) lose(i int) {
	l.Kill(i)
	time.Sleep(5 * time.Second)
}

// replaceC heals the volume from the dead c onto d.
func (l *lab) replaceC() {
	l.T.Helper()
	call[client.HealReport](l, 0, "POST", "/v1/heals", `{"servers":["c"],"all_volumes":true}`)
	time.Sleep(time.Minute)
	if v := l.poll(1); strings.Join(v.InSync, "") != "abd" {
		l.T.Fatalf("d has not replaced c: %+v", v)
	}
}

// wantIntact expects the data in the images of the servers.
func (l *lab) wantIntact(which ...int) {
	l.T.Helper()
	for _, i := range which {
		if !l.intact(i) {
			l.T.Errorf("the image of %s is damaged", l.Addrs[i].ID)
		}
	}
}

// awaitIntact is wantIntact for images that are repaired in the background.
func (l *lab) awaitIntact(which ...int) {
	l.T.Helper()
	for _, i := range which {
		l.Await(i, "an intact image", func(VolumeStatus) bool { return l.intact(i) })
	}
}

// withoutSums leaves the images of the servers without checksums, as after an upgrade.
func (l *lab) withoutSums(which ...int) {
	l.T.Helper()
	for _, i := range which {
		if err := l.Vol(i).Image.Forget(0, l.Vol(i).Image.Size()); err != nil {
			l.T.Fatal(err)
		}
	}
}

// verifyAt sends a verify to any server.
func (l *lab) verifyAt(i int, body string) client.VerifyReport {
	l.T.Helper()
	return call[client.VerifyReport](l, i, "POST", "/v1/volumes/vol0/verify", body)
}
