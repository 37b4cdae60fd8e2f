package server_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// add has server i add a volume of those servers, as one part of a creation.
func (c *cluster) add(i int, name string, which ...int) error {
	o := volume.Options{Name: name, Size: 1 << 20, OnDegraded: roster.Suspend, UUID: volume.NewID(rand.Uint64)}
	for _, i := range which {
		o.Servers = append(o.Servers, c.Addrs[i].ID)
	}
	peer := relay.New(relay.Config{Carry: func(ctx context.Context, _ record.ServerID, deliver func(context.Context, *relay.Relay)) error {
		deliver(ctx, c.Servers[i].Relay)
		return nil
	}})
	add := relay.Route[map[string]datadir.Entry, relay.None]{Path: "/peer/lifecycle-add"}
	_, err := add.Call(c.T.Context(), peer, c.Addrs[i].ID, map[string]datadir.Entry{"entry": c.Servers[i].Host().EntryOf(&o)})
	return err
}

// traces are the files of volumes below a server's data directory, and the volumes of its journal.
func (c *cluster) traces(i int) (files []string, ids []record.VolumeID) {
	c.T.Helper()
	data := c.Options(i).DataDir
	for _, dir := range []string{"images", "volumes"} {
		list, err := os.ReadDir(filepath.Join(data, dir))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			c.T.Fatal(err)
		}
		for _, f := range list {
			if !strings.HasSuffix(f.Name(), ".new") { // a file that is being rewritten
				files = append(files, f.Name())
			}
		}
	}
	ids, err := c.Servers[i].Host().Journal.Volumes()
	if err != nil {
		c.T.Fatal(err)
	}
	return files, ids
}

func TestVolumeIsAddedAndRemovedWhileTheServerRuns(t *testing.T) {
	c := newCluster(t, 1, func(o *Options) { o.Volumes = nil })
	c.Start(0)
	s := c.Servers[0]
	if err := c.add(0, "vol1", 0); err != nil {
		t.Fatal(err)
	}
	c.awaitOf(s.Volume("vol1"), "healthy", func(s VolumeStatus) bool { return s.State == StateHealthy })
	if err := c.add(0, "vol1", 0); err == nil || !strings.Contains(err.Error(), ErrExists.Error()) {
		t.Errorf("a second one of the name: %v", err)
	}
	c.Volume.Name = "vol1"
	conn := c.Connect(0, "db")
	conn.Write(0, []byte("kept"))
	if _, err := s.Lifecycle().Remove(t.Context(), "vol1", lifecycle.Override{}); err == nil {
		t.Error("removed under a client")
	}
	c.Kill(0)
	c.Start(0)
	s = c.Servers[0]
	c.Connect(0, "db").WantRead(0, []byte("kept"))
	if _, err := s.Lifecycle().Remove(t.Context(), "vol1", lifecycle.Forced); err != nil {
		t.Fatal(err)
	}
	if s.Volume("vol1") != nil {
		t.Error("a removed volume is there")
	}
	if err := c.add(0, "vol1", 0); err != nil {
		t.Fatalf("a new one of a removed one's name: %v", err)
	}
	c.awaitOf(s.Volume("vol1"), "healthy and listed", func(st VolumeStatus) bool { // unlike create, add claims no name
		return st.State == StateHealthy && len(s.Directory().Metadata().Holders("vol1")) == 1
	})
	c.Connect(0, "db").Write(0, []byte("last"))
	if _, err := s.Lifecycle().Restore(t.Context(), "vol1", false); !errors.Is(err, ErrExists) {
		t.Errorf("restored over another: %v", err)
	}
	c.Kill(0)
	c.Start(0)
	s = c.Servers[0]
	if _, err := s.Lifecycle().Remove(t.Context(), "vol1", lifecycle.Forced); err != nil {
		t.Fatal(err)
	}
	found := map[string]bool{}
	removed := s.Lifecycle().Removed()
	if len(removed) != 2 {
		t.Fatalf("removed are %+v", removed)
	}
	for _, which := range []struct{ name, has string }{{"vol1", "last"}, {removed[0].Aside("vol1"), ""}, {removed[1].Aside("vol1"), ""}} {
		c.Kill(0)
		c.Start(0)
		s = c.Servers[0]
		if _, err := s.Lifecycle().Restore(t.Context(), which.name, false); err != nil {
			t.Fatal(err)
		}
		has := string(c.Connect(0, "db").Read(0, 4))
		if which.has != "" && has != which.has {
			t.Errorf("%s came back with %q, want %q", which.name, has, which.has)
		}
		found[has] = true
		if _, err := s.Lifecycle().Remove(t.Context(), "vol1", lifecycle.Forced); err != nil {
			t.Fatal(err)
		}
	}
	if !found["last"] || !found["kept"] {
		t.Errorf("there came back %v", found)
	}
	s.Lifecycle().Expire(context.Background(), lifecycle.RemovedKept)
	if files, ids := c.traces(0); len(files)+len(ids) > 0 {
		t.Errorf("when their time has passed there are left %v and %v", files, ids)
	}
}

// A server that was asked to add a volume, and whose others never were: its own crash changes
// nothing of that.
func TestUnfinishedCreationIsCleanedUp(t *testing.T) {
	for _, crash := range []bool{false, true} {
		inBubble(t, 2, nil, func(t *testing.T, c *cluster) {
			c.Start(0, 1)
			c.AwaitHealthy(0, 1)
			before, err := c.Servers[0].Host().Journal.Volumes()
			if err != nil {
				t.Fatal(err)
			}
			if err := c.add(0, "vol1", 0, 1); err != nil {
				t.Fatal(err)
			}
			if crash {
				c.Kill(0)
				c.Start(0)
			}
			if c.Servers[0].Volume("vol1") == nil {
				t.Fatal("it is gone at once")
			}
			time.Sleep(2 * lifecycle.BirthTimeout)
			s := c.Servers[0]
			ids, err := s.Host().Journal.Volumes()
			entries, _, loadErr := s.Host().Data.Catalog.Load()
			if s.Volume("vol1") != nil || len(ids) != len(before) || len(entries) > 0 || s.Lifecycle().IsThere("/data/images/vol1.img") || err != nil || loadErr != nil {
				t.Errorf("crash %v: there are left volumes %v of the journal and entries %v; %v, %v", crash, ids, entries, err, loadErr)
			}
		})
	}
}

// create is volume create, asked of server i.
func (c *cluster) create(i int, name string, q client.CreateRequest) error {
	_, err := c.Operator(i).Create(c.T.Context(), name, q)
	return err
}

func TestVolumeIsCreatedOnAllItsServersOrNowhere(t *testing.T) {
	c := newCluster(t, 3, nil)
	c.Start(0, 1, 2)
	c.AwaitHealthy(0, 1, 2)
	c.AwaitDirectories(0, 1, 2)
	began := time.Now()
	if err := c.create(1, "vol1", client.CreateRequest{SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	t.Logf("created in %v", time.Since(began))
	for i := range 3 {
		v := c.Servers[i].Volume("vol1")
		if v == nil || v.Options().OnDegraded != roster.Majority || len(v.Options().Servers) != 3 {
			t.Fatalf("server %d has %+v", i, v)
		}
	}
	c.ConnectTo(1, "vol1").Write(0, []byte("1"))
	taken := filepath.Join(c.Options(2).DataDir, "images", "vol2.img")
	if err := os.WriteFile(taken, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	var before [3]string
	for i := range 3 {
		files, ids := c.traces(i)
		before[i] = fmt.Sprint(files, ids)
	}
	for _, tt := range []struct {
		name string
		q    client.CreateRequest
		want string
	}{
		{"vol1", client.CreateRequest{SizeBytes: 1 << 20}, "exists"},
		{"vol2", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b", "c"}}, "server c: the image of vol2 cannot be made"},
		{"vol3", client.CreateRequest{SizeBytes: 1 << 46}, "server a: "},
		{"vol3", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "x"}}, "x"},
		{"vol3", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "a"}}, "listed twice"},
		{"../vol3", client.CreateRequest{SizeBytes: 1 << 20}, "a name has"},
	} {
		err := c.create(0, tt.name, tt.q)
		if err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s %+v: %v, want %q", tt.name, tt.q, err, tt.want)
		}
		t.Log(err)
	}
	c.Kill(2)
	err := c.create(0, "vol3", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "c"}})
	if err == nil || !strings.Contains(err.Error(), "link") { // there is none, or it broke at this moment
		t.Errorf("with one of two servers away: %v", err)
	}
	t.Log(err)
	c.Start(2)
	for i := range 3 {
		if files, ids := c.traces(i); fmt.Sprint(files, ids) != before[i] {
			t.Errorf("server %d had %s, and has %v", i, before[i], fmt.Sprint(files, ids))
		}
	}
}

// A server that is away while a volume is removed must not bring it back, nor one that is away
// while it is restored keep it from coming back.
func TestReturningServerAdoptsChangesToAVolume(t *testing.T) {
	c := newCluster(t, 3, func(o *Options) { o.PeerTimeout = 300 * time.Millisecond })
	c.Start(0, 1, 2)
	c.AwaitHealthy(0, 1, 2)
	c.AwaitDirectories(0, 1, 2)
	if err := c.create(0, "vol1", client.CreateRequest{SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	conn := c.ConnectTo(0, "vol1")
	conn.Write(0, []byte("kept"))
	there := func(i int, want bool) {
		t.Helper()
		tick := time.NewTicker(10 * time.Millisecond)
		defer tick.Stop()
		for deadline := time.Now().Add(servertest.Timeout); (c.Servers[i].Volume("vol1") != nil) != want; <-tick.C {
			if time.Now().After(deadline) {
				t.Fatalf("server %d has vol1: %v, want %v", i, !want, want)
			}
		}
	}
	if _, err := c.Servers[1].Lifecycle().Remove(t.Context(), "vol1", lifecycle.Override{}); err == nil || !strings.Contains(err.Error(), "clients are attached") {
		t.Errorf("removed under a client of another server: %v", err)
	}
	conn.Close()
	c.Kill(2)
	if kept, err := c.Servers[0].Lifecycle().Remove(t.Context(), "vol1", lifecycle.Forced); err != nil || !kept {
		t.Fatal(kept, err)
	}
	there(1, false)
	c.Kill(0) // the server that ran the command
	c.Start(2)
	there(2, false)
	if _, err := c.Servers[1].Lifecycle().Restore(t.Context(), "vol1", false); err != nil {
		t.Fatal(err)
	}
	there(2, true)
	c.Start(0)
	there(0, true)
	for i := range 3 {
		c.awaitOf(c.has(i, "vol1"), "healthy", func(s VolumeStatus) bool { return s.State == StateHealthy })
	}
	c.ConnectTo(2, "vol1").WantRead(0, []byte("kept"))
}

// A volume that no table names gets another server without one.
func TestServerJoinsAVolumeCreatedByCommand(t *testing.T) {
	c := newCluster(t, 3, nil)
	c.Start(0, 1, 2)
	c.AwaitHealthy(0, 1, 2)
	if err := c.create(0, "vol1", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b"}}); err != nil {
		t.Fatal(err)
	}
	c.ConnectTo(0, "vol1").Write(0, []byte("1"))
	v := c.Servers[0].Volume("vol1")
	if err := servertest.ServerOf(v).Lifecycle().Invite(t.Context(), v, c.Addrs[2].ID, roster.Copy, true); err != nil {
		t.Fatal(err)
	}
	if _, err := v.Command(t.Context(), func(id uint64) replica.Event {
		return replica.SetMember{ID: id, Server: c.Addrs[2].ID, Role: roster.Copy}
	}); err != nil {
		t.Fatal(err)
	}
	c.awaitOf(c.has(2, "vol1"), "in sync", func(s VolumeStatus) bool { return s.State == StateHealthy && len(s.InSync) == 3 })
}

// All is typed on the server that comes and goes: it is asked for a volume that it does not have, or from which
// it was taken out. Its copy was not found again once that had been removed.
func TestServerJoinsAndLeavesByLocalCommands(t *testing.T) {
	c := newCluster(t, 3, nil)
	c.Start(0, 1, 2)
	c.AwaitHealthy(0, 1, 2)
	if err := c.create(0, "vol1", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b"}}); err != nil {
		t.Fatal(err)
	}
	c.ConnectTo(0, "vol1").Write(0, []byte("1"))
	ask := func(what, body, refusal string) {
		t.Helper()
		err := servertest.Send(t.Context(), c.Operator(2), "vol1", what, json.RawMessage(body), nil)
		if (err == nil) != (refusal == "") || err != nil && !strings.Contains(err.Error(), refusal) {
			t.Fatalf("%s %s: %v, want %q", what, body, err, refusal)
		}
	}
	for range 2 {
		ask("member", `{"server":"c","role":"copy"}`, "")
		c.awaitOf(c.has(2, "vol1"), "in sync", func(s VolumeStatus) bool { return s.State == StateHealthy && len(s.InSync) == 3 })
		ask("remove", `{"copy":true}`, "blockrepl volume member remove vol1 c")
		ask("member", `{"server":"c"}`, "")
		c.awaitOf(c.has(2, "vol1"), "out", func(s VolumeStatus) bool { return s.Next == "blockrepl volume remove vol1 --copy c" })
		ask("remove", `{"copy":true}`, "")
		if c.Servers[2].Volume("vol1") != nil || c.Servers[0].Volume("vol1") == nil {
			t.Fatal("another copy than that of c is removed")
		}
		ask("bookmark", `{"name":"monday"}`, "")
		ask("bookmark", `{"name":"monday","remove":true}`, "")
		ask("promote", `{}`, "has it: add --server")
	}
}

// The copy of vol1 that c gave up was listed in the place of vol1, and "volume restore" brought it back.
func TestFormerCopyIsNotMistakenForTheVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, nil)
		c.startLinked(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		q := client.CreateRequest{SizeBytes: servertest.VolumeSize, OnDegraded: "suspend"}
		if err := c.create(0, "vol1", q); err != nil {
			t.Fatal(err)
		}
		c.ConnectTo(0, "vol1").Write(0, []byte("0"))
		if _, err := c.Servers[0].Lifecycle().Remove(t.Context(), "vol1", lifecycle.Forced); err != nil {
			t.Fatal(err)
		}
		if err := c.create(0, "vol1", q); err != nil {
			t.Fatal(err)
		}
		c.ConnectTo(0, "vol1").Write(0, []byte("1"))
		if _, err := servertest.Command[client.MemberReport](t.Context(), c.Servers[0].Volume("vol1"), "member", `{"server":"c"}`); err != nil {
			t.Fatal(err)
		}
		c.awaitOf(c.has(2, "vol1"), "out", func(s VolumeStatus) bool { return strings.Contains(s.Next, "--copy c") })
		if _, err := c.Servers[2].Lifecycle().RemoveWith(t.Context(), lifecycle.Removal{Name: "vol1", Skip: lifecycle.Forced, Copy: true}); err != nil {
			t.Fatal(err)
		}
		ask := func(i int, method, path, body string) string {
			rec := httptest.NewRecorder()
			servertest.APIOf(c.Servers[i]).ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body)))
			return rec.Body.String()
		}
		for i := range 3 {
			var list client.VolumeList
			if err := json.Unmarshal([]byte(ask(i, http.MethodGet, "/v1/volumes", "")), &list); err != nil {
				t.Fatal(err)
			}
			copies := slices.DeleteFunc(list.Removed, func(k client.KeptVolume) bool { return !k.Copy })
			if len(list.Volumes) != 2 || list.Volumes[1].State != StateHealthy || len(copies) != 1 {
				t.Fatalf("server %d lists %+v", i, list)
			}
			if text := ask(i, http.MethodPost, "/v1/volumes/"+copies[0].Name+"/restore", "{}"); !strings.Contains(text, "blockrepl volume member add vol1 c") {
				t.Errorf("server %d restores the copy: %s", i, text)
			}
		}
		if text := ask(2, http.MethodPost, "/v1/volumes/vol1/restore", "{}"); !strings.Contains(text, "has vol1") || c.Servers[2].Volume("vol1") != nil {
			t.Errorf("c restores the vol1 before, beside that of the others: %s", text)
		}
		q.Servers = []string{"c"}
		if err := c.create(2, "vol1", q); err == nil || !strings.Contains(err.Error(), "has vol1") {
			t.Errorf("c has made another vol1: %v", err)
		}
		if _, err := c.Servers[0].Lifecycle().Remove(t.Context(), "vol1", lifecycle.Forced); err != nil {
			t.Fatal(err)
		}
		if text := ask(2, http.MethodPost, "/v1/volumes/vol1/restore", "{}"); strings.Contains(text, "error") || c.Servers[2].Volume("vol1") != nil {
			t.Errorf("restored by way of c: %s", text)
		}
		c.ConnectTo(1, "vol1").WantRead(0, []byte("1"))
	})
}

// Its table was taken out of the configuration after "member remove". "member add" was refused for the image that
// was left; without that, for the image that was missing.
func TestServerRejoinsAVolumeMissingFromItsConfig(t *testing.T) {
	taken := false
	c := newCluster(t, 3, func(o *Options) {
		if taken && o.ID == record.MustServerID("c") {
			o.Volumes = nil
		}
	})
	c.Start(0, 1, 2)
	c.AwaitHealthy(0, 1, 2)
	c.Connect(0, "db").Write(0, []byte("1"))
	v := c.Servers[0].Volume("vol0")
	member := func(role string) {
		t.Helper()
		if _, err := servertest.Command[client.MemberReport](t.Context(), v, "member", `{"server":"c","role":"`+role+`"}`); err != nil {
			t.Fatal(err)
		}
	}
	for _, gone := range []bool{false, true} {
		member("")
		c.awaitOf(c.has(2, "vol0"), "out", func(s VolumeStatus) bool { return strings.Contains(s.Next, "--copy c") })
		c.Kill(2)
		o := c.Options(2)
		if err := os.RemoveAll(filepath.Join(o.DataDir, "volumes")); err != nil { // as where only the table made it
			t.Fatal(err)
		}
		if gone {
			if err := os.Remove(datadir.ImageFile(o.DataDir, "vol0")); err != nil {
				t.Fatal(err)
			}
		}
		taken = true
		c.Start(2)
		c.awaitOf(v, "linked", func(VolumeStatus) bool { return c.Servers[0].Host().Links.To(c.Addrs[2].ID) != nil })
		member("copy")
		c.awaitOf(c.has(2, "vol0"), "in sync", func(s VolumeStatus) bool { return s.State == StateHealthy && len(s.InSync) == 3 })
	}
}

// A replacement machine receives such a volume although it has no table for it.
func TestServerWithAnEmptyDataDirectoryGetsCreatedVolumesBack(t *testing.T) {
	c := newCluster(t, 3, nil)
	c.Start(0, 1, 2)
	c.AwaitHealthy(0, 1, 2)
	if err := c.create(0, "vol1", client.CreateRequest{SizeBytes: 1 << 20, OnDegraded: "majority"}); err != nil {
		t.Fatal(err)
	}
	c.ConnectTo(0, "vol1").Write(0, []byte("1"))
	c.Kill(2)
	if err := os.RemoveAll(c.Options(2).DataDir); err != nil {
		t.Fatal(err)
	}
	c.Start(2)
	c.awaitOf(c.has(2, "vol1"), "in sync", func(s VolumeStatus) bool { return s.State == StateHealthy && len(s.InSync) == 3 })
}

// A table that is new in the files of all servers makes its volume without a restart.
func TestReloadCreatesConfiguredVolumes(t *testing.T) {
	c := newCluster(t, 3, nil)
	c.Start(0, 1, 2)
	c.AwaitHealthy(0, 1, 2)
	for _, name := range []string{"vol1", "vol2"} {
		if err := c.create(0, name, client.CreateRequest{SizeBytes: 1 << 20}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := c.Servers[0].RenameVolume(t.Context(), "vol1", "db"); err != nil {
		t.Fatal(err)
	}
	list := []volume.Options{c.Volume}
	for _, name := range []string{"vol1", "vol3"} {
		o := c.Volume
		o.Name, o.Image = name, ""
		list = append(list, o)
	}
	for i := range 3 {
		added, problems := c.Servers[i].UseSections(t.Context(), list, nil)
		if !slices.Equal(added, []string{"vol3"}) || len(problems) != 1 || !strings.Contains(problems[0].Error(), `call it "db" in`) {
			t.Errorf("server %d added %v; %v", i, added, problems)
		}
	}
	for i := range 3 {
		c.awaitOf(c.has(i, "vol3"), "healthy", func(s VolumeStatus) bool { return s.State == StateHealthy })
	}
	if _, err := c.Servers[0].Lifecycle().Remove(t.Context(), "vol3", lifecycle.Override{}); err != nil {
		t.Fatal(err)
	}
	if added, problems := c.Servers[0].UseSections(t.Context(), list, nil); len(added) > 0 || len(problems) != 2 {
		t.Errorf("an empty one comes in the place of a removed volume: %v; %v", added, problems)
	}
	for i := range 3 {
		c.Servers[i].UseSections(t.Context(), list[:1], nil)
		if added, problems := c.Servers[i].UseSections(t.Context(), []volume.Options{list[0], list[2]}, nil); len(added) > 0 || len(problems) != 1 {
			t.Errorf("a table that was away makes the volume again: %v; %v", added, problems)
		}
	}
}

// The file of c has the table as the others have it, without c.
func TestServerUnlistedInItsConfigBecomesAMember(t *testing.T) {
	own := filepath.Join(t.TempDir(), "own.img")
	c := newCluster(t, 3, func(o *Options) {
		o.Volumes[0].Servers = o.Volumes[0].Servers[:2]
		if o.ID == record.MustServerID("c") {
			o.Unlisted, o.Volumes = o.Volumes, nil
			o.Unlisted[0].Image = own
		}
	})
	c.Start(0, 1, 2)
	c.AwaitHealthy(0, 1)
	c.Connect(0, "db").Write(0, []byte("1"))
	v := c.Servers[0].Volume("vol0")
	if err := servertest.ServerOf(v).Lifecycle().Invite(t.Context(), v, c.Addrs[2].ID, roster.Copy, true); err != nil {
		t.Fatal(err)
	}
	if _, err := v.Command(t.Context(), func(id uint64) replica.Event {
		return replica.SetMember{ID: id, Server: c.Addrs[2].ID, Role: roster.Copy}
	}); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		c.awaitOf(c.has(2, "vol0"), "in sync", func(s VolumeStatus) bool { return s.State == StateHealthy && len(s.InSync) == 3 })
		c.Connect(2, "db").WantRead(0, []byte("1"))
		c.Kill(2)
		c.Start(2)
	}
	if _, err := os.Stat(own); err != nil {
		t.Errorf("the image is not where its table has it: %v", err)
	}
}

// Bug: the rename listed the volume as living, and it stayed unreachable after its creation was undone.
func TestRenameDoesNotFinishACreationThatHasNotCommitted(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		if err := c.add(0, "new", 0, 1); err != nil { // b never gets it
			t.Fatal(err)
		}
		s := c.Servers[0]
		entry := directory.Volume{ID: s.Volume("new").Options().UUID, Naming: directory.Naming{Name: "new", State: directory.New}}
		if err := s.Directory().Put(entry.Entry()); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Lifecycle().Rename(t.Context(), "", entry.ID, client.RenameRequest{To: "other"}); err == nil {
			t.Error("it is renamed")
		}
		if now, _ := s.Directory().Metadata().Volume(entry.ID); now.State != directory.New {
			t.Errorf("the directory has %+v", now)
		}
	})
}
