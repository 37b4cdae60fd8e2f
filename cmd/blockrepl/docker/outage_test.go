package docker

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/porttest"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/docker/go-plugins-helpers/volume"
)

// withoutServer returns options whose addresses nobody listens on.
func withoutServer(t *testing.T) Options {
	none := client.Addr("unix:" + filepath.Join(t.TempDir(), "none"))
	return Options{Admin: client.New(none), NBD: none, Log: slog.New(slog.DiscardHandler)}
}

// restarted returns a new plugin with the state directory of p.
func restarted(t *testing.T, p *plugin) *plugin {
	p.state.close()
	return hostIn(t, p.Options, p.state.dir)
}

// wantKnown checks that Get and List agree on whether the volume "data" exists.
func wantKnown(t *testing.T, when string, p *plugin, want bool) {
	t.Helper()
	if _, err := p.Get(t.Context(), &volume.GetRequest{Name: "data"}); (err == nil) != want {
		t.Errorf("%s: Get returned %v, want the volume: %v", when, err, want)
	}
	list, err := p.List(t.Context(), nil)
	if got := err == nil && len(list.Volumes) > 0 && list.Volumes[0].Name == "data"; got != want {
		t.Errorf("%s: List returned %+v, %v, want the volume: %v", when, list, err, want)
	}
}

// eventually repeats try until it succeeds.
func eventually(t *testing.T, try func() error) {
	t.Helper()
	tick := time.NewTicker(briefPause)
	defer tick.Stop()
	end := time.Now().Add(time.Minute)
	for err := try(); err != nil; err = try() {
		if (<-tick.C).After(end) {
			t.Fatal(err)
		}
	}
}

// doorAndMember starts a door, and the only server that holds volumes.
func doorAndMember(t *testing.T) (door, member *testServer) {
	var addrs []string
	var tables string
	for _, id := range []string{"a", "b"} {
		addr := porttest.Reserve(t)
		addrs = append(addrs, addr)
		tables += fmt.Sprintf("[[server]]\nid = %q\naddr = %q\n", id, addr)
	}
	return newServer(t, "a", addrs[0], "door = true", tables), newServer(t, "b", addrs[1], tables)
}

func TestOutageNeverLooksLikeARemoval(t *testing.T) {
	door, member := doorAndMember(t)
	member.start()
	door.start()
	p, stranger := newHost(t, door.Options), newHost(t, door.Options)
	eventually(t, func() error { return create(p, "data", "size=16MiB", "copies=1") })
	rec, err := p.own(t.Context(), new(slot), "data", nil)
	must(t, err)
	must(t, p.state.update("data", func(r *record) { r.Users["db"] = 1 }))
	remove := &volume.RemoveRequest{Name: "data"}

	member.stop()
	p = restarted(t, p)
	wantKnown(t, "its member is away", p, true)
	wantError(t, p.Remove(t.Context(), remove), "it was last on b")
	wantError(t, stranger.Remove(t.Context(), remove), "it was last on b")
	must(t, create(stranger, "data", "size=16MiB")) // it exists
	if uuid, _ := stranger.seen.uuid("data"); uuid != rec.UUID {
		t.Errorf("another host has the volume %q, want %s", uuid, rec.UUID)
	}
	must(t, p.Unmount(t.Context(), &volume.UnmountRequest{Name: "data", ID: "db"}))
	if p.tasks.Wait(); p.sweep(new(slot), "data") == nil {
		t.Error("the sweep has dropped the record of a volume that still names this host")
	}

	door.stop()
	wantKnown(t, "the host's server is away", p, true)
	wantError(t, p.Remove(t.Context(), remove), "systemctl status blockrepl")

	member.start()
	door.start()
	eventually(t, func() error { return p.sweep(new(slot), "data") })
	if by, err := (target{p.NBD, "data", rec.UUID}).owner(t.Context()); by != "" || err != nil {
		t.Errorf("after the outage: got the owner %q, %v, want none", by, err)
	}
	must(t, stranger.Remove(t.Context(), remove))
	eventually(t, func() error { return p.poll(t.Context()) })
	wantKnown(t, "another host has removed it", restarted(t, p), false)
}

func TestRenamedVolumeIsForgottenUnderItsOldName(t *testing.T) {
	p := newHost(t, startServer(t))
	newTarget(t, p, "data")
	_, err := p.Admin.Rename(t.Context(), "docker.data", client.RenameRequest{To: "docker.other"})
	must(t, err)
	must(t, p.poll(t.Context()))
	wantKnown(t, "it was renamed", p, false)
}

func TestStoredVolumesAreKnownWithoutAServer(t *testing.T) {
	for _, fixture := range []string{"v1", "seen1"} {
		dir := t.TempDir()
		must(t, os.CopyFS(dir, os.DirFS("testdata/"+fixture)))
		p := hostIn(t, withoutServer(t), dir)
		_ = p.state.forget("data") // only v1 has a record
		wantKnown(t, fixture, restarted(t, p), true)
	}
}

func TestDamagedListOfSeenVolumesDoesNotStopThePlugin(t *testing.T) {
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "seen.json"), []byte("{"), 0o600))
	wantKnown(t, "the list is damaged", hostIn(t, withoutServer(t), dir), false)
}

func TestMountWaitsForTheServerWithinDockersLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		_, err := newHost(t, withoutServer(t)).Mount(t.Context(), &volume.MountRequest{Name: "data"})
		wantError(t, err, "systemctl status blockrepl")
		if took := time.Since(began); took < 100*time.Second || took >= 2*time.Minute {
			t.Errorf("the mount gave up after %v, want shortly before two minutes", took)
		}
	})
}

// onLog calls a function for each log line.
type onLog func(line string)

func (f onLog) Write(line []byte) (int, error) {
	f(string(line))
	return len(line), nil
}

// Podman gives up long before Docker, and does not unmount what it believes has failed.
func TestMountEndsWhenItsCallerHangsUp(t *testing.T) {
	ctx, hangUp := context.WithCancel(t.Context())
	o, failed := withoutServer(t), make(chan struct{})
	o.Log = slog.New(slog.NewTextHandler(onLog(func(line string) {
		if hangUp(); strings.Contains(line, "request failed") {
			close(failed)
		}
	}), nil))
	socket := httptest.NewServer(newHost(t, o).routes())
	defer socket.Close()
	r, err := http.NewRequestWithContext(ctx, "POST", socket.URL+"/VolumeDriver.Mount", strings.NewReader(`{"Name": "data"}`+"\n"))
	must(t, err)
	if reply, err := socket.Client().Do(r); err == nil {
		text, _ := io.ReadAll(reply.Body)
		t.Fatalf("got %s, want a mount that waits", text)
	}
	select {
	case <-failed:
	case <-time.After(time.Minute):
		t.Error("the mount still waits")
	}
}

func TestUnmountSucceedsWhileAnotherRequestHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newHost(t, withoutServer(t))
		must(t, p.state.save("data", &record{Users: map[string]int{"db": 1}}))
		go p.withLock(t.Context(), "data", func(*slot) error { <-t.Context().Done(); return nil })
		synctest.Wait()
		began := time.Now()
		must(t, p.Unmount(t.Context(), &volume.UnmountRequest{Name: "data", ID: "db"}))
		if rec, err := p.state.load("data"); err != nil || len(rec.Users) > 0 || time.Since(began) >= 5*time.Second {
			t.Errorf("got %+v, %v after %v, want no users within Podman's five seconds", rec, err, time.Since(began))
		}
	})
}

func TestHostKeepsItsVolumeWhenAnotherHasTheSameName(t *testing.T) {
	list := []client.VolumeLine{{Name: "docker.data", UUID: "other"}, {Name: "docker.data", UUID: "seen"}}
	if v, err := named(list, "data", "seen"); v.UUID != "seen" {
		t.Errorf("got %+v, %v, want the volume that the host has seen", v, err)
	}
	_, err := named(list, "data", "")
	wantError(t, err, "two volumes have this name")
}

// meddler is a transport that calls before ahead of each request.
type meddler struct {
	http.Transport
	before func(*http.Request)
}

func (m *meddler) RoundTrip(r *http.Request) (*http.Response, error) {
	m.before(r)
	return m.Transport.RoundTrip(r)
}

func TestRemoveSparesAVolumeThatTookTheNameMeanwhile(t *testing.T) {
	direct := startServer(t)
	other := newHost(t, direct)
	newTarget(t, other, "data")
	replace := sync.OnceFunc(func() {
		must(t, removeData(t.Context(), other))
		newTarget(t, other, "data")
	})
	o, m := direct, &meddler{before: func(r *http.Request) {
		if r.Method == http.MethodDelete {
			replace()
		}
	}}
	m.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", direct.Admin.Addr().Target())
	}
	o.Admin = client.NewWithTransport(direct.Admin.Addr(), m)
	_ = removeData(t.Context(), newHost(t, o)) // its volume is gone either way
	_, err := lookUp(t.Context(), direct.Admin, "data")
	must(t, err)
}
