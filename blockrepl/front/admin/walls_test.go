package admin_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/plugs"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

var (
	shopOperator = access.Identity{Kind: access.Certificate, Name: "ann", Role: access.Operator, Projects: []string{"shop"}}
	shopViewer   = access.Identity{Kind: access.Certificate, Name: "tv", Role: access.Viewer, Projects: []string{"shop"}}
	blogOperator = access.Identity{Kind: access.Certificate, Name: "bob", Role: access.Operator, Projects: []string{"blog"}}
)

// subject is what a request names.
type subject struct {
	name, uuid string // a request has the uuid too, unless it is ""
	project    string
	job        string // the id of a restore job
	// absent is set for a subject that project shop must not know of. It is a name like name, which no volume has had.
	absent string
}

// twin returns the subject that does not exist, and that must get the same answers as s.
func (s subject) twin() subject {
	twin := subject{name: s.absent, job: "0badf00d"}
	if s.project != "" {
		twin.project = "nobody"
	}
	if s.uuid != "" {
		twin.uuid = "77777777-7777-4777-8777-777777777777"
	}
	return twin
}

// needsDryRun reports whether project shop may rightly change something under the name of s.
func (s subject) needsDryRun() bool { return s.absent == "" || !strings.HasPrefix(s.name, "blog-") }

// disguise replaces the subject's own words in an answer, which may repeat them.
func (s subject) disguise(answer string) string {
	for _, word := range []string{s.uuid, s.name, s.project, s.job} {
		if word != "" {
			answer = strings.ReplaceAll(answer, word, "SUBJECT")
		}
	}
	return answer
}

// teams is a cluster of two servers with the projects shop and blog. Server a has all volumes.
type teams struct {
	*servertest.Cluster
	shop, blog context.Context
	subjects   []subject
	secrets    []string // the words that project shop must never read
}

func withTeams(t *testing.T, f func(*testing.T, *teams)) {
	bucket := &archivetest.Bucket{Rand: servertest.Seeded(t), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
	withArchive := func(o *server.Options) {
		o.Archive = &uploader.Options{Store: bucket.At(int(o.ID[0] - 'a'))}
		o.Rand = rand.Uint64
		o.PeerTimeout = 10 * time.Second
	}
	servertest.InBubble(t, 2, withArchive, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		w := &teams{Cluster: c, shop: access.With(t.Context(), shopOperator), blog: access.With(t.Context(), blogOperator)}
		w.secrets = []string{"blog", "private", "00000000000000b1", c.Volume.Name, c.Vol(0).UUID().String()[:8]}
		w.setProjects(1, access.Patterns{"shop-*"}, access.Patterns{"blog-*", "lent-*"})
		f(t, w)
	})
}

func (w *teams) setProjects(version uint64, shop, blog access.Patterns) {
	list := directory.ProjectList{Version: directory.Ballot{Number: version}, Projects: []directory.Project{
		{ID: "00000000000000b1", Name: "blog", Patterns: blog}, {ID: "00000000000000a1", Name: "shop", Patterns: shop}}}
	w.Must(nil, w.Servers[0].Directory().Commit(w.T.Context(), false, list.Entry()))
}

// create makes a volume with some data and the snapshot "snap", and returns its uuid.
func (w *teams) create(ctx context.Context, name string) string {
	made, err := w.Operator(1).Create(ctx, name, client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a"}})
	if err != nil {
		w.T.Fatalf("create %s: %v", name, err)
	}
	w.PutDay(name, "monday", "snap")
	return made.UUID
}

// restoreAll runs a restore job to its end.
func (w *teams) restoreAll(ctx context.Context, patterns ...string) client.RestoreJob {
	job, err := w.Operator(1).StartRestoreJob(ctx, client.RestoreJobRequest{Patterns: patterns})
	for i := 0; err == nil && job.State == client.RestoreJobRunning && i < 100; i++ {
		time.Sleep(time.Second)
		job, err = w.Operator(0).RestoreJob(ctx, job.ID)
	}
	if err != nil || len(job.Volumes) != 1 || job.Volumes[0].Outcome != client.RestoreRestored {
		w.T.Fatalf("restore %q: %+v, %v", patterns, job, err)
	}
	return job
}

// populate gives both projects a living, a renamed, a removed and an archived volume.
func (w *teams) populate() {
	root := w.T.Context()
	a := w.Operator(1)
	uuids := map[string]string{}
	for _, name := range []string{"shop-own", "shop-gone", "shop-old", "shop-was"} {
		uuids[name] = w.create(w.shop, name)
	}
	for _, name := range []string{"blog-private", "blog-private-came", "blog-private-gone", "blog-private-old", "blog-private-back", "lent-private"} {
		uuids[name] = w.create(w.blog, name)
	}
	time.Sleep(time.Minute) // the archive catches up
	aside := func(name string) string { return name + "~" + uuids[name][:8] }
	for name, ctx := range map[string]context.Context{"shop-gone": w.shop, "shop-old": w.shop,
		"blog-private-gone": w.blog, "blog-private-old": w.blog, "blog-private-back": w.blog, "lent-private": w.blog} {
		w.Must(a.Remove(ctx, name, client.RemoveRequest{}))
		if strings.HasSuffix(name, "-old") {
			w.Must(a.Remove(ctx, aside(name), client.RemoveRequest{AcceptLoss: true}))
		}
	}
	// The clients keep the old names in use.
	for from, to := range map[string]string{"shop-was": "blog-private-went", "blog-private-came": "shop-came"} {
		first := w.Volume.Name
		w.Volume.Name = from
		w.ConnectAs(0, volume.ClientInfo{Identity: "client", Export: from})
		w.Volume.Name = first
		w.Must(a.Rename(root, from, client.RenameRequest{To: to}))
	}
	time.Sleep(time.Minute)
	w.setProjects(2, access.Patterns{"shop-*", "lent-*"}, access.Patterns{"blog-*"})
	job := w.restoreAll(w.blog, "blog-private-back")
	w.secrets = append(w.secrets, job.ID, job.Volumes[0].UUID[:8])

	add := func(name, uuid, absent string) {
		w.subjects = append(w.subjects, subject{name: name, absent: absent}, subject{name: name, uuid: uuid, absent: absent})
	}
	for _, name := range []string{"shop-own", "shop-gone", "shop-old"} {
		add(name, uuids[name], "")
	}
	add("shop-came", uuids["blog-private-came"], "")
	for name, absent := range map[string]string{"blog-private": "blog-nil", "blog-private-gone": "blog-nil", "blog-private-old": "blog-nil",
		"shop-was": "shop-nil", "lent-private": "lent-nil"} {
		add(name, uuids[name], absent)
		w.secrets = append(w.secrets, uuids[name][:8])
	}
	add("blog-private-went", uuids["shop-was"], "shop-nil")
	add(w.Volume.Name, w.Vol(0).UUID().String(), "shop-nil")
	w.subjects = append(w.subjects,
		subject{name: "shop-own", uuid: uuids["blog-private"], absent: "shop-own"},
		subject{name: aside("blog-private-gone"), absent: "blog-nil~77777777"},
		subject{name: "blog-private", project: "blog", absent: "blog-nil"},
		subject{name: aside("lent-private"), absent: "lent-nil~77777777"},
		subject{name: uuids["blog-private-old"], absent: "77777777-7777-4777-8777-777777777777"})
	for i := range w.subjects {
		w.subjects[i].job = job.ID
	}
}

// bodyFor returns a plausible body of a route, which names s wherever it can. It goes by the names of the fields, so that
// it also fits the routes that are added later.
func bodyFor(rt *operation.Route, s subject) string {
	if rt.Request == nil {
		return ""
	}
	key := cmp.Or(s.uuid, s.name)
	values := map[string]any{"Volume": key, "Volumes": []string{s.name}, "Source": s.name, "Name": "other", "IDs": []string{s.job},
		"SizeBytes": int64(2 << 20), "Client": "client", "Content": client.InitZero, "DryRun": s.needsDryRun()}
	switch reflect.Zero(rt.Request).Interface().(type) {
	case client.CloneRequest:
		values["At"] = "snap"
		values["To"] = "shop-new"
	case client.VolumeResource, client.SnapshotResource:
		values = map[string]any{"SizeBytes": new(int64(2 << 20)), "Held": new(true)}
	case client.RollbackRequest:
		values["To"] = "snap"
	case client.ResolveBackupRequest:
		values["Name"] = key
	case client.RestoreJobRequest:
		values["Volume"] = ""
		values["Source"] = ""
		values["Patterns"] = []string{s.name}
		if s.uuid != "" {
			values = map[string]any{"Volume": "shop-new", "SourceUUID": s.uuid, "DryRun": values["DryRun"]}
		}
	}
	body := reflect.New(rt.Request).Elem()
	for name, value := range values {
		if body.Kind() != reflect.Struct {
			break
		}
		if field := body.FieldByName(name); field.IsValid() && field.Type() == reflect.TypeOf(value) {
			field.Set(reflect.ValueOf(value))
		}
	}
	text, _ := json.Marshal(body.Interface())
	return string(text)
}

// passesOn reports whether the route passes any request on to another server. callsOf makes that a request for the status.
func passesOn(rt *operation.Route) bool { return strings.HasSuffix(rt.Pattern, "{path...}") }

type call struct{ method, path, body string }

// callsOf returns requests to a route about s: one without parameters, and one for each parameter that selects volumes.
func callsOf(rt *operation.Route, s subject) (calls []call) {
	path := strings.NewReplacer("{name}", url.PathEscape(s.name), "{id}", s.job, "{server}", "a", "{snapshot}", "snap", "{path...}", "status", "{$}", "",
		"{project}", cmp.Or(s.project, "shop")).Replace(rt.Path())
	key := url.QueryEscape(cmp.Or(s.uuid, s.name))
	queries := []string{""}
	for _, p := range rt.Query {
		switch p.Name {
		case "volume", client.NameParameter:
			queries = append(queries, p.Name+"="+key)
		case client.OnlyParameter, "detail":
			query := p.Name + "=" + key
			if path == "/v1/status" {
				query += "&cluster"
			}
			queries = append(queries, query)
		case "from":
			if p.Type == operation.Number {
				queries = append(queries, "from=1")
			} else {
				queries = append(queries, "from=snap")
			}
		case client.LimitParameter:
			queries = append(queries, p.Name+"=1")
		case "cluster", "here", "all", "brief", "wait":
			queries = append(queries, p.Name)
		}
	}
	for _, query := range queries {
		if s.uuid != "" && slices.ContainsFunc(rt.Parameters(), func(p operation.Parameter) bool { return p.Name == client.UUIDParameter }) {
			query += "&uuid=" + s.uuid
		}
		if s.needsDryRun() && slices.Contains(rt.Query, operation.DryRun) {
			query += "&dry_run"
		}
		calls = append(calls, call{cmp.Or(rt.Method(), http.MethodGet), path + "?" + query, bodyFor(rt, s)})
	}
	return calls
}

// The three ways of a request: to the volume's server, to another server, and to the volume's server by way of the other.
const (
	direct = iota
	elsewhere
	passedOn
	ways
)

// send returns the status and the body of the answer.
func send(ctx context.Context, apis []*admin.API, id access.Identity, way int, c call) (int, string) {
	if rest, ok := strings.CutPrefix(c.path, "/v1/"); ok && way == passedOn && !strings.HasPrefix(rest, "servers/") {
		c.path = "/v1/servers/a/" + rest
	}
	ctx, cancel := context.WithTimeout(access.With(ctx, id), time.Minute)
	defer cancel()
	answer := httptest.NewRecorder()
	apis[min(way, 1)].ServeHTTP(answer, httptest.NewRequestWithContext(ctx, c.method, c.path, strings.NewReader(c.body)))
	return answer.Code, answer.Body.String()
}

func (w *teams) apis() []*admin.API {
	return []*admin.API{servertest.APIOf(w.Servers[0]).API, servertest.APIOf(w.Servers[1]).API}
}

// foreignState describes the volumes that project shop must not change.
func (w *teams) foreignState() string {
	list, err := w.Operator(0).Volumes(w.blog)
	for i := range list.Volumes {
		list.Volumes[i].UsedBytes = nil // Sprint would print its address
	}
	state := fmt.Sprint(list.Volumes, len(list.Removed), err)
	for _, v := range list.Volumes {
		snapshots, err := w.Operator(0).Snapshots(w.blog, v.Name)
		state += fmt.Sprint(len(snapshots.Snapshots), err)
	}
	return state
}

// TestWalls defends promise 16. It calls every row of the table of routes, so a new route cannot escape it.
func TestWalls(t *testing.T) {
	withTeams(t, func(t *testing.T, w *teams) {
		w.populate()
		before := w.foreignState()
		requests := 0
		for _, rt := range admin.Routes(plugs.All()...) {
			done := map[call]bool{}
			for _, s := range w.subjects {
				twins := callsOf(&rt, s.twin())
				for i, c := range callsOf(&rt, s) {
					if !done[c] {
						done[c] = true
						requests += w.checkLimitedRoles(t, &rt, s, c, twins[i])
					}
				}
			}
		}
		t.Logf("%d requests", requests)
		if after := w.foreignState(); after != before {
			t.Errorf("project blog has changed:\nbefore %s\nafter  %s", before, after)
		}
		w.checkOwnVolumesAreShown(t)
		w.checkEveryPage(t)
		w.checkUnlimitedRoles(t)
	})
}

// checkLimitedRoles sends c as the operator and as the viewer of project shop, in every way. twin is the same request
// about a volume that does not exist. It returns the number of requests.
func (w *teams) checkLimitedRoles(t *testing.T, rt *operation.Route, s subject, c, twin call) (requests int) {
	// A request that takes a name in the project learns whether that name is free, and may name a backup besides.
	takesName := (rt.Action == access.Create || rt.Action == access.Restore && rt.PathNames == operation.NewName) && !strings.HasPrefix(s.absent, "blog-")
	for _, id := range []access.Identity{shopOperator, shopViewer} {
		for way := range ways {
			// The first server refuses whatever the role lacks, and both roles see the same, so one way is enough then.
			if (!id.Has(rt.Action) || id.Role == access.Viewer) && way != len(c.path)%ways {
				continue
			}
			requests++
			status, answer := send(t.Context(), w.apis(), id, way, c)
			what := fmt.Sprintf("%s, way %d, %v: %d %.600s", id, way, c, status, answer)
			for _, secret := range w.secrets {
				if text := s.disguise(answer); strings.Contains(text, secret) {
					at := strings.Index(text, secret)
					t.Errorf("%q has leaked in %q to %s", secret, text[max(0, at-150):min(len(text), at+100)], what)
				}
			}
			if status < http.StatusBadRequest && !passesOn(rt) && (!id.Has(rt.Action) || rt.Changes && id.Role == access.Viewer) {
				t.Errorf("no refusal for %s", what)
			}
			if status == http.StatusForbidden && !(strings.Contains(answer, "project shop") && strings.Contains(answer, "lacks the right")) {
				t.Errorf("the refusal names no project or no right for %s", what)
			}
			if status == http.StatusForbidden && s.absent == "" && id.Has(rt.Action) && strings.Contains(rt.Pattern, "{name}") {
				t.Errorf("an own volume is refused to %s", what)
			}
			if s.absent == "" || c == twin || takesName {
				continue
			}
			requests++
			wantStatus, want := send(t.Context(), w.apis(), id, way, twin)
			if status != wantStatus || s.disguise(answer) != s.twin().disguise(want) {
				t.Errorf("%s\nbut a volume that does not exist gets %d %.600s", what, wantStatus, want)
			}
		}
	}
	return requests
}

// checkOwnVolumesAreShown makes sure that the walls do not hold merely because the answers are empty.
func (w *teams) checkOwnVolumesAreShown(t *testing.T) {
	for path, names := range map[string]string{
		"/v1/volumes": "shop-own shop-came shop-gone~", "/v1/volumes?limit=1000": "shop-own", "/v1/status?cluster": "shop-own shop-came",
		"/v1/projects": "shop-*", "/v1/status": "shop-own", "/v1/events/log": "shop-own shop-gone", "/metrics": "shop-own", "/v1/archive": "shop-own shop-came shop-gone shop-old",
	} {
		for _, id := range []access.Identity{shopOperator, shopViewer} {
			_, answer := send(t.Context(), w.apis(), id, direct, call{method: http.MethodGet, path: path})
			for name := range strings.FieldsSeq(names) {
				if !strings.Contains(answer, name) {
					t.Errorf("%s does not show %s to %s: %.300s", path, name, id, answer)
				}
			}
		}
	}
}

// checkEveryPage reads the whole list in pages of one volume. The uuids are random, so the first page alone may end at
// a volume of the project by chance.
func (w *teams) checkEveryPage(t *testing.T) {
	first := "/v1/volumes?" + client.LimitParameter + "=1"
	for path := first; ; {
		_, answer := send(t.Context(), w.apis(), shopOperator, direct, call{method: http.MethodGet, path: path})
		var page client.VolumeList
		err := json.Unmarshal([]byte(answer), &page)
		if err != nil || slices.ContainsFunc(w.secrets, func(secret string) bool { return strings.Contains(answer, secret) }) {
			t.Errorf("%s is malformed, or shows another project: %s", path, answer)
		}
		if page.Next == "" {
			return
		}
		path = first + "&" + client.AfterParameter + "=" + url.QueryEscape(page.Next)
	}
}

// checkUnlimitedRoles sends every request as an admin, a viewer and a stranger. It stops the requests behind the access
// check, because an admin's would take the cluster apart.
func (w *teams) checkUnlimitedRoles(t *testing.T) {
	var apis []*admin.API
	for _, s := range w.Servers {
		apis = append(apis, admin.New(s, admin.Options{Intercept: func(w http.ResponseWriter, _ *http.Request, _ *admin.Request) bool {
			w.WriteHeader(http.StatusNoContent)
			return true
		}}, plugs.All()...))
	}
	for _, rt := range admin.Routes(plugs.All()...) {
		for _, s := range w.subjects {
			c := callsOf(&rt, s)[0]
			for _, role := range []access.Role{access.Admin, access.Viewer, ""} {
				id := access.Identity{Kind: access.Certificate, Name: "eve", Role: role}
				status, answer := send(t.Context(), apis, id, direct, c)
				want := id.Has(rt.Action) || role == access.Viewer && passesOn(&rt)
				if admitted := status == http.StatusNoContent; admitted != want {
					t.Errorf("%s, %v: %d %s", id, c, status, answer)
				}
			}
		}
	}
}

func TestOperatorRestoresOnlyWithinTheProject(t *testing.T) {
	withTeams(t, func(t *testing.T, w *teams) {
		a := w.Operator(1)
		uuid := w.create(w.blog, "lent-db")
		w.create(w.shop, "shop-db")
		w.Must(a.Create(w.shop, "shop-import.partial", client.CreateRequest{SizeBytes: 1 << 20, Image: "shop-import.img"}))
		time.Sleep(time.Minute)
		if r, err := a.Drill(w.shop, "shop-db", client.DrillRequest{}); err != nil || !r.Passed || r.CleanupError != "" {
			t.Errorf("drill: %+v, %v", r, err)
		}
		w.Must(a.Remove(w.shop, "shop-db", client.RemoveRequest{}))
		w.Must(a.Restore(w.shop, "shop-db", client.RestoreRequest{}))
		w.WantDay(0, "shop-db", "monday")

		// The name of blog's removed volume passes to shop, which removes a volume of that name too.
		w.Must(a.Remove(w.blog, "lent-db", client.RemoveRequest{}))
		w.setProjects(2, access.Patterns{"shop-*", "lent-*"}, access.Patterns{"blog-*"})
		w.create(w.shop, "lent-db")
		time.Sleep(time.Minute)
		w.Must(a.Remove(w.shop, "lent-db", client.RemoveRequest{}))
		time.Sleep(time.Minute)
		if _, err := a.Restore(w.blog, "lent-db", client.RestoreRequest{}); err == nil || !strings.Contains(err.Error(), "outside project blog") {
			t.Errorf("blog undeletes its volume into shop: %v", err)
		}
		job, err := a.StartRestoreJob(w.blog, client.RestoreJobRequest{Patterns: []string{"lent-db"}})
		if err != nil || len(job.Volumes) != 1 || !strings.Contains(job.Volumes[0].Reason, "outside project blog") {
			t.Errorf("blog restores its backup into shop: %+v, %v", job, err)
		}
		if plan, err := a.PlanRestore(w.blog, "blog-db", client.FromArchiveRequest{Volume: "lent-db"}); err != nil || plan.SourceUUID != uuid {
			t.Errorf("blog plans to restore %s, %v; want its own backup %s", plan.SourceUUID, err, uuid)
		}
		if job := w.restoreAll(w.shop, "lent-db"); job.Volumes[0].SourceUUID == uuid {
			t.Error("shop has restored the backup of blog")
		}
	})
}
