package limited

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"math"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

var web, payroll, renamed = record.VolumeID{1}, record.VolumeID{2}, record.VolumeID{3}

// fake is a server with three volumes of 1 MiB. Its copy of the third has missed a rename.
type fake struct {
	Server
	door.Upstream
	names     map[record.VolumeID][]string
	revoked   error
	agreed    string            // the result of AgreedName
	projects  map[string]string // by the volume's name
	certified []string          // the projects that the door's certificate opens
}

func newGuard() (*fake, *guard) {
	f := &fake{names: map[record.VolumeID][]string{web: {"web-1", "web-1"}, payroll: {"payroll"}, renamed: {"web-2", "payroll-2"}}}
	return f, &guard{server: f, door: record.MustServerID("e"), limit: cert.Limit{Patterns: []string{"web-*"}}, restarts: newRestarts(),
		teams: new(fair.Pool), connsMax: 4}
}

func (f *fake) Admits(*x509.Certificate) error                     { return f.revoked }
func (f *fake) Names(id record.VolumeID) []string                  { return f.names[id] }
func (f *fake) ProjectOf(name string) string                       { return f.projects[name] }
func (f *fake) ProjectsOf(*x509.Certificate) []string              { return f.certified }
func (f *fake) Servers() Addresses                                 { return Addresses{} }
func (f *fake) Exports(context.Context) []string                   { return []string{"payroll", "web-1"} }
func (f *fake) SizeNow(context.Context) (int64, error)             { return 1 << 20, nil }
func (f *fake) ReadAt(context.Context, []byte, int64) error        { return nil }
func (f *fake) Gone(context.Context, string, record.VolumeID) bool { return true }

func (f *fake) TeamOf(name string) string { return f.projects[name] }

func (f *fake) Projects() []directory.Project {
	return []directory.Project{{Name: "shop", Patterns: []string{"web-*"}}, {Name: "bank", Patterns: []string{"pay*"}}}
}

func (f *fake) AgreedName(context.Context, record.VolumeID) string { return f.agreed }

func (f *fake) Find(_ context.Context, _ string, id record.VolumeID) (string, door.Layout, error) {
	return f.names[id][0], door.Layout{ID: id, Master: record.MustServerID("payroll")}, nil
}

func (f *fake) PollStatus(context.Context, string) client.ClusterStatus {
	on := func(id string) []client.MemberStatus { return []client.MemberStatus{{Server: id}} }
	return client.ClusterStatus{Status: client.Status{Volumes: []client.VolumeStatus{{Name: "payroll"}}},
		Servers:        []client.ServerStatus{{Server: "a", Reason: "payroll fills its disk"}, {Server: "payroll"}},
		ClusterVolumes: []client.ClusterVolume{{Name: "payroll", Roster: on("payroll")}, {Name: "web-1", Roster: on("a")}}}
}

func (f *fake) Query(context.Context, *door.Request, door.Question) (door.Answer, error) {
	return door.Answer{Addresses: []client.Addr{"10.0.0.1:10809"}}, nil
}

func (f *fake) Connect(context.Context, *door.Request, door.Client) (door.Upstream, door.Opened, error) {
	return f, door.Opened{Info: nbd.Info{Size: 4096}}, nil // it has grown since
}

func TestTunnelGoesByTheNamesThatTheVolumeHasNow(t *testing.T) {
	for _, c := range []struct {
		about string
		r     door.Request
		want  error
	}{
		{"its own volume", door.Request{ID: web, Export: client.ExportName{Volume: "web-1"}}, nil},
		{"another", door.Request{ID: payroll, Export: client.ExportName{Volume: "payroll"}}, nbd.ErrNotPermitted},
		{"another under an allowed name", door.Request{ID: payroll, Export: client.ExportName{Volume: "web-1"}}, nbd.ErrNotPermitted},
		{"another's snapshot", door.Request{ID: payroll, Export: client.ExportName{Volume: "web-1", At: "monday"}}, nbd.ErrNotPermitted},
		{"a copy that missed a rename", door.Request{ID: renamed, Export: client.ExportName{Volume: "web-2", Stale: true}}, nbd.ErrNotPermitted},
		{"no id", door.Request{Export: client.ExportName{Volume: "web-1"}}, nbd.ErrUnknownExport},
		{"an unprintable client", door.Request{ID: web, Export: client.ExportName{Volume: "web-1"}, Identity: "a\nb"}, nbd.ErrNotPermitted},
	} {
		f, g := newGuard()
		b := &backend{guard: g, all: f}
		_, _, opened := b.Connect(t.Context(), &c.r, nil)
		_, asked := b.Query(t.Context(), &c.r, door.AskContexts)
		for _, err := range []error{opened, asked} {
			if !errors.Is(err, c.want) || err != nil && strings.Contains(err.Error(), "payroll") {
				t.Errorf("%s: got %v, want %v without the volume's name", c.about, err, c.want)
			}
		}
	}
}

func TestOpenTunnelEndsWithTheDoorsRight(t *testing.T) {
	for about, change := range map[string]func(*fake){
		"rename":     func(f *fake) { f.names[web] = []string{"db-1"} },
		"revocation": func(f *fake) { f.revoked = errors.New("revoked") },
	} {
		synctest.Test(t, func(t *testing.T) {
			f, g := newGuard()
			b := &backend{guard: g, all: f}
			if _, _, err := b.Connect(t.Context(), &door.Request{ID: web, Export: client.ExportName{Volume: "web-1"}}, nil); err != nil {
				t.Fatal(err)
			}
			watch := func() error {
				ctx, cancel := context.WithTimeout(t.Context(), 2*recheckEvery)
				defer cancel()
				return b.watch(ctx)
			}
			before := watch()
			if change(f); before != nil || watch() == nil {
				t.Errorf("%s: before it the tunnel ended with %v, or it stays open afterwards", about, before)
			}
		})
	}
}

func TestDoorOfAProjectFollowsTheProject(t *testing.T) {
	f, g := newGuard()
	g.limit = cert.Limit{Projects: []string{"shop"}}
	f.certified = g.limit.Projects
	f.projects = map[string]string{"web-1": "shop", "web-1~\n": "shop", "payroll": "bank"}
	open := func(id record.VolumeID, name string) (*backend, error) {
		b := &backend{guard: g, all: f}
		_, _, err := b.Connect(t.Context(), &door.Request{ID: id, Export: client.ExportName{Volume: name}}, nil)
		return b, err
	}
	b, err := open(web, "web-1")
	if err != nil {
		t.Fatal(err)
	}
	for name, id := range map[string]record.VolumeID{"payroll": payroll, "web-1": payroll, "web-2": renamed, "web-1~\n": web} {
		if _, err := open(id, name); !errors.Is(err, nbd.ErrNotPermitted) || !strings.HasSuffix(err.Error(), "only the volumes of project shop") {
			t.Errorf("%q: got %v, want a refusal that names the door's project", name, err)
		}
	}
	for _, ask := range []ask{askExports, askStatus} {
		if got, _ := json.Marshal((&Host{Server: f}).answer(t.Context(), g, &question{Ask: ask})); !bytes.Contains(got, []byte("web-1")) || bytes.Contains(got, []byte("payroll")) {
			t.Errorf("%s: got %s, want only the project's volume", ask, got)
		}
	}
	f.certified = []string{"shop (removed)"}
	if b.recheck() == nil {
		t.Error("the tunnel stays open although a later project has taken the name of the door's")
	}
	f.certified = g.limit.Projects
	delete(f.projects, "web-1")
	if b.recheck() == nil {
		t.Error("the tunnel stays open although its volume has left the project")
	}
}

func TestDoorCannotLiftTheLimitsForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, g := newGuard()
		hurries := func() bool {
			_, err := (&backend{guard: g, all: f}).Query(t.Context(), &door.Request{ID: web, Export: client.ExportName{Volume: "web-1"}}, door.AskHurry)
			return err == nil
		}
		for restart := range restartsMax {
			for range 100 { // one for each client
				if !hurries() {
					t.Fatalf("restart %d was refused", restart)
				}
			}
			time.Sleep(restartWindow)
		}
		if hurries() {
			t.Error("the door may lift the limits again and again")
		}
		if time.Sleep(restartEvery); !hurries() {
			t.Error("a much later restart was refused")
		}
	})
}

func TestReadsBeyondTheVolumeNeverReachIt(t *testing.T) {
	f, g := newGuard()
	u, _, err := (&backend{guard: g, all: f}).Connect(t.Context(), &door.Request{ID: web, Export: client.ExportName{Volume: "web-1"}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for off, want := range map[int64]error{0: nil, 1<<20 - 512: nil, 1<<20 - 511: syscall.EINVAL, math.MaxInt64: syscall.EINVAL} {
		if got := u.ReadAt(t.Context(), make([]byte, 512), off); !errors.Is(got, want) {
			t.Errorf("read at %d: got %v, want %v", off, got, want)
		}
	}
	if _, err := u.Extents(t.Context(), 512, math.MaxInt64, 1); !errors.Is(err, syscall.EINVAL) {
		t.Errorf("extents: got %v, want EINVAL", err)
	}
}

func TestDoorLearnsNothingOfOtherVolumes(t *testing.T) {
	f, g := newGuard()
	h := &Host{Server: f}
	for _, c := range []struct {
		q    question
		want string
	}{
		{question{Ask: askExports}, "web-1"}, {question{Ask: askStatus}, "web-1"}, {question{Ask: askStatus, Volume: "payroll"}, "may open only"},
		{question{Ask: askLocate, ID: payroll}, "may open only"}, {question{Ask: askLocate, Volume: "web-1", ID: payroll}, "may open only"},
		{question{Ask: askGone, ID: payroll}, "may open only"}, {question{Ask: "remove", Volume: "web-1"}, "does not know"},
	} {
		if got, _ := json.Marshal(h.answer(t.Context(), g, &c.q)); !bytes.Contains(got, []byte(c.want)) || bytes.Contains(got, []byte("payroll")) {
			t.Errorf("%+v: got %s, want %q and nothing of the other volume", c.q, got, c.want)
		}
	}
}

func TestRefusalIsCertainOnlyIfTheClusterAgrees(t *testing.T) {
	for about, c := range map[string]struct {
		agreed  string
		revoked error
		want    bool
	}{
		"the majority has the same name":    {agreed: "payroll", want: true},
		"the door's certificate is revoked": {revoked: errors.New("revoked"), want: true},
		"the server has missed a rename":    {agreed: "web-3"},
		"the server is cut off":             {},
	} {
		f, g := newGuard()
		f.agreed, f.revoked = c.agreed, c.revoked
		if a := (&Host{Server: f}).answer(t.Context(), g, &question{Ask: askLocate, ID: payroll}); a.Refused == "" || a.Certain != c.want {
			t.Errorf("%s: got %+v, want a refusal with Certain = %v", about, a, c.want)
		}
	}
}

func TestOneDoorCannotTakeAllConnections(t *testing.T) {
	h, e := &Host{ConnsMax: 1}, record.MustServerID("e")
	first := h.enter(e)
	if h.enter(e) != nil || h.enter(record.MustServerID("f")) == nil {
		t.Error("the bound does not apply to each door by itself")
	}
	if h.leave(first); h.enter(e) == nil {
		t.Error("a closed connection still counts")
	}
}

func TestProjectsShareTheTunnelsOfTheirDoor(t *testing.T) {
	for _, c := range []struct {
		limit  cert.Limit
		shared bool
	}{
		{cert.Limit{Projects: []string{"shop"}}, false},
		{cert.Limit{Projects: []string{"shop", "bank"}}, true},
		{cert.Limit{Patterns: []string{"web-*"}}, false},
		{cert.Limit{Patterns: []string{"web-*", "payroll"}}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, g := newGuard()
			g.limit, f.certified = c.limit, c.limit.Projects
			f.projects = map[string]string{"web-1": "shop", "payroll": "bank"}
			for range 2 { // the second round needs the tunnels that the first has closed
				ctx, cancel := context.WithCancel(t.Context())
				open := func(id record.VolumeID) (string, error) {
					_, opened, err := (&backend{guard: g, all: f}).Connect(ctx, &door.Request{ID: id, Export: client.ExportName{Volume: f.names[id][0]}}, nil)
					return opened.Team, err
				}
				for i := range g.connsMax {
					var want error
					if c.shared && i >= g.connsMax/2 {
						want = nbd.ErrHang
					}
					if team, err := open(web); !errors.Is(err, want) || err == nil && (team == "shop") != c.shared {
						t.Errorf("%s: tunnel %d gives team %q, %v; want %v", c.limit, i, team, err, want)
					}
				}
				if team, err := open(payroll); c.shared && team != "bank" {
					t.Errorf("%s: the other project gets team %q, %v", c.limit, team, err)
				}
				cancel()
				synctest.Wait()
			}
		})
	}
}

// The field Team came with 0.6.0.
func TestTeamOfATunnelKeepsItsFormat(t *testing.T) {
	var got door.Opened
	if err := json.Unmarshal([]byte(`{"Team":"shop"}`), &got); err != nil || got.Team != "shop" {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestOnlyAnOperatorsDoorOpensBackups(t *testing.T) {
	for _, operator := range []bool{false, true} {
		f, g := newGuard()
		f.certified = []string{"shop"}
		g.limit = cert.Limit{Projects: f.certified, Operator: operator}
		b := &backend{guard: g, all: f}
		r := &door.Request{Export: client.ExportName{Volume: "payroll", Backup: true}}
		if _, _, err := b.Connect(t.Context(), r, nil); (err == nil) != operator || slices.Equal(r.DoorProjects, f.certified) != operator {
			t.Errorf("operator %v: got %v, with the projects %q", operator, err, r.DoorProjects)
		}
		if _, err := b.Query(t.Context(), r, door.AskInfo); !errors.Is(err, nbd.ErrNotPermitted) {
			t.Errorf("operator %v: a query gives %v", operator, err)
		}
	}
}
