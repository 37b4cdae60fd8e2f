package server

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
		l := &lab{newDiskCluster(t, n, nil), noise(seeded(t), 1<<20)}
		l.volume.Size, l.volume.OnDegraded = 1<<20, roster.Majority
		if witness {
			l.volume.Witnesses = l.volume.Servers[copies:]
		}
		l.volume.Servers = l.volume.Servers[:copies]
		l.change = func(o *Options) {
			if !witness && int(o.ID[0]-'a') >= copies {
				o.Volumes = nil
			}
		}
		all := []int{0, 1, 2, 3}
		l.start(all[:n]...)
		conn := l.connect(0, "client")
		conn.write(0, l.data)
		conn.Close()
		l.awaitHealthy(all[:copies]...)
		l.equalImages(all[:copies]...)
		f(t, l)
	})
}

// call sends an admin request to server i, which need not have the volume.
func call[Report any](l *lab, i int, method, path, body string) (r Report) {
	l.t.Helper()
	rec := httptest.NewRecorder()
	apiOf(l.servers[i]).ServeHTTP(rec, httptest.NewRequestWithContext(l.t.Context(), method, path, strings.NewReader(body)))
	if rec.Code != http.StatusOK || json.Unmarshal(rec.Body.Bytes(), &r) != nil {
		l.t.Fatalf("%s %s: %d %s", method, path, rec.Code, rec.Body)
	}
	return r
}

func (l *lab) survey(i int) *client.ClusterVolume {
	st := call[client.ClusterStatus](l, i, "GET", "/v1/status?cluster", "")
	return st.ClusterVolume("vol0")
}

// intact reports whether the image of server i holds the data. It repairs nothing.
func (l *lab) intact(i int) bool {
	got := make([]byte, len(l.data))
	return l.vol(i).Image.ReadUnchecked(got, 0) == nil && bytes.Equal(got, l.data)
}

// lose kills server i and waits until the others have excluded it.
func (l *lab) lose(i int) {
	l.kill(i)
	time.Sleep(5 * time.Second)
}

// replaceC heals the volume from the dead c onto d.
func (l *lab) replaceC() {
	l.t.Helper()
	call[client.HealReport](l, 0, "POST", "/v1/heal", `{"servers":["c"],"all_volumes":true}`)
	time.Sleep(time.Minute)
	if v := l.survey(1); strings.Join(v.InSync, "") != "abd" {
		l.t.Fatalf("d has not replaced c: %+v", v)
	}
}

// wantIntact expects the data in the images of the servers.
func (l *lab) wantIntact(which ...int) {
	l.t.Helper()
	for _, i := range which {
		if !l.intact(i) {
			l.t.Errorf("the image of %s is damaged", l.addrs[i].ID)
		}
	}
}

// awaitIntact is wantIntact for images that are repaired in the background.
func (l *lab) awaitIntact(which ...int) {
	l.t.Helper()
	for _, i := range which {
		l.await(i, "an intact image", func(VolumeStatus) bool { return l.intact(i) })
	}
}

// withoutSums leaves the images of the servers without checksums, as after an upgrade.
func (l *lab) withoutSums(which ...int) {
	l.t.Helper()
	for _, i := range which {
		if err := l.vol(i).Image.Forget(0, l.vol(i).Image.Size()); err != nil {
			l.t.Fatal(err)
		}
	}
}

// verifyAt sends a verify to any server.
func (l *lab) verifyAt(i int, body string) client.VerifyReport {
	l.t.Helper()
	return call[client.VerifyReport](l, i, "POST", "/v1/volumes/vol0/verify", body)
}

func (l *lab) metrics(i int) string {
	rec := httptest.NewRecorder()
	apiOf(l.servers[i]).ServeHTTP(rec, httptest.NewRequestWithContext(l.t.Context(), "GET", "/metrics", nil))
	return rec.Body.String()
}
