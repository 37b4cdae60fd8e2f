package team_test

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/plugs"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// request is a route's pattern, the volume in its path, and a body. $A stands for a volume that has the snapshot $S
// with the number $N, and $B for a free name.
type request struct{ pattern, volume, body string }

const (
	ofVolume = " /v1/volumes/{name}"
	post     = "POST" + ofVolume
	oneMiB   = `{"size_bytes":1048576}`
	cloneToB = `{"at":"$S","to":"$B"}`
	nfsShare = `{"kind":"nfs","port":-1}`
)

// chores has every request by which an operator can change something. The requests of one chore build on each other.
var chores = [][]request{
	{{post + "/init", "$A", `{"content":"zero"}`}},
	{{"PUT" + ofVolume, "$B", oneMiB}, {"PATCH" + ofVolume, "$B", `{"bookmarks":"hourly:24"}`}, {"DELETE" + ofVolume, "$B", ""}},
	{{"DELETE" + ofVolume, "$A", ""}, {post + "/restore", "$A", "{}"}},
	{{"PATCH" + ofVolume, "$A", `{"name":"$B"}`}},
	{{"PATCH" + ofVolume, "$A", `{"size_bytes":2097152}`}},
	{{"PATCH" + ofVolume, "$A", `{"history_seconds":600,"keep_bytes":1099511627776}`}},
	{{post + "/fence", "$A", `{"client":"old","token":7}`}, {post + "/admit", "$A", `{"client":"old"}`}, {post + "/release", "$A", "{}"}},
	{{post + "/begin-import", "$B", oneMiB}, {post + "/finish-import", "$B.partial", "{}"}},

	{{"POST /v1/bookmarks", "", `{"volumes":["$A"],"name":"$S-held","hold":true}`}},
	{{"POST /v1/bookmarks", "", `{"volumes":["$A"],"name":"$S-group"}`}},
	{
		{"DELETE" + ofVolume + "/snapshots/{snapshot}", "$A", ""},
		{"PUT" + ofVolume + "/snapshots/{snapshot}", "$A", "{}"},
		{"PATCH" + ofVolume + "/snapshots/{snapshot}", "$A", `{"held":true}`},
	},
	{{post + "/rollbacks", "$A", `{"to":"$S"}`}},
	{{post + "/clones", "$A", cloneToB}},
	{{"POST /v1/servers/{server}/volumes/{name}/clones", "$A", cloneToB}},

	{{post + "/drills", "$A", "{}"}},
	{{"PUT" + ofVolume, "$B", oneMiB}, {post + "/from-archive", "$B", `{"volume":"$A"}`}},
	{{post + "/restore-backup", "$B", `{"source":"$A"}`}},
	{{"POST " + client.RestoreJobsPath, "", `{"source":"$A","volume":"$B"}`}, {"POST " + client.CancelRestoreJobsPath, "", "{}"}},

	{
		{"PUT" + ofVolume, "$B", `{"size_bytes":16777216}`}, // the least for a file system
		{"PUT" + ofVolume + "/share", "$B", nfsShare},
		{"PATCH" + ofVolume + "/share", "$B", `{"root_squash":true}`},
		{post + "/share/move", "$B", "{}"},
		{post + "/share/stop", "$B", "{}"},
		{post + "/share/start", "$B", "{}"},
		{"DELETE" + ofVolume + "/share", "$B", ""},
		{post + "/share/nodes", "$B", `{"add":"a"}`},
		{"DELETE" + ofVolume + "/share", "$B", ""},
	},
}

// servedByDaemon has the routes that a simulated server lacks, because package daemon serves them.
var servedByDaemon = []string{"POST " + client.ImportPath, "POST " + client.ReconnectPath, "POST " + client.ExpectPath}

// operatorRoutes returns the routes that need a role and are open to an operator: those that change something, or the others.
func operatorRoutes(changes bool) []operation.Route {
	return slices.DeleteFunc(admin.Routes(plugs.All()...), func(rt operation.Route) bool {
		return rt.Changes != changes || rt.Action == access.Enter || !access.Identity{Role: access.Operator}.Has(rt.Action)
	})
}

func TestChoresHaveEveryOperationOfAnOperator(t *testing.T) {
	for _, rt := range operatorRoutes(true) {
		played := slices.ContainsFunc(slices.Concat(chores...), func(r request) bool { return r.pattern == rt.Pattern })
		if played == slices.Contains(servedByDaemon, rt.Pattern) {
			t.Errorf("%s (%s) must be either in chores or in servedByDaemon", rt.Pattern, rt.Name)
		}
	}
}

// inFullSite is like inSite, with an archive, gateways, and room for a share in ci's quota.
func inFullSite(t *testing.T, body func(s *site)) {
	bucket := &archivetest.Bucket{Rand: servertest.Seeded(t), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
	inSiteWith(t, 3, func(o *server.Options) { o.Archive = &uploader.Options{Store: bucket.At(int(o.ID[0] - 'a'))} }, func(s *site) {
		s.FakeGateways()
		s.Must(s.anyServer().SetProject(s.T.Context(), "ci", client.ProjectRequest{SizeBytes: new(int64(18 * mib))}))
		s.setBound("ci", 4*mib)
		body(s)
	})
}

// send has the operator of ci send r to any server. words fills in its placeholders.
func (s *site) send(r request, words *strings.Replacer, wait time.Duration) error {
	method, path, _ := strings.Cut(r.pattern, " ")
	path = strings.NewReplacer("{name}", r.volume, "{snapshot}", "$S", "{server}", "a", "{project}", "ci", "{id}", "0", "{$}", "").Replace(path)
	if v := s.Servers[0].Volume(words.Replace(r.volume)); v != nil && strings.HasSuffix(path, "/finish-import") {
		path += "?uuid=" + v.UUID().String()
		r.body = fmt.Sprintf(`{"receipt":%q}`, client.ImportReceipt(v.UUID().String()))
	}
	ctx, cancel := context.WithTimeout(s.bob, wait)
	defer cancel()
	answer := httptest.NewRecorder()
	api := servertest.APIOf(s.Servers[s.rng.IntN(len(s.Servers))])
	api.ServeHTTP(answer, httptest.NewRequestWithContext(ctx, method, words.Replace(path), strings.NewReader(words.Replace(r.body))))
	if answer.Code >= http.StatusBadRequest || strings.Contains(answer.Body.String(), `"error":`) { // a stream fails with status 200
		return fmt.Errorf("%s: %d %s", r.pattern, answer.Code, answer.Body)
	}
	return nil
}

// play sends all requests of a chore, and returns the first refusal.
func (s *site) play(chore []request, words *strings.Replacer) (err error) {
	for _, r := range chore {
		err = cmp.Or(err, s.send(r, words, 30*time.Second))
	}
	return err
}

// build has ci create the volume a, take a snapshot and overwrite the volume. Any of that may be refused. It returns
// the words for a chore.
func (s *site) build(a, b, snapshot string) *strings.Replacer {
	ctx, cancel := context.WithTimeout(s.bob, 30*time.Second)
	defer cancel()
	if _, err := s.anyServer().Create(ctx, a, client.CreateRequest{SizeBytes: mib}); err == nil {
		s.fill(a)
	}
	taken, _ := s.anyServer().Snapshot(ctx, a, client.SnapshotRequest{Name: snapshot})
	s.fill(a)
	return strings.NewReplacer("$A", a, "$B", b, "$S", snapshot, "$N", fmt.Sprint(taken.Snapshot.Seq))
}

// removeAll has ci try to remove these volumes, whether finished or not, and returns how many it has removed.
func (s *site) removeAll(names ...string) (removed int) {
	ctx, cancel := context.WithTimeout(s.bob, 30*time.Second)
	defer cancel()
	for _, name := range names {
		for _, suffix := range []string{"", client.PartialSuffix} {
			if _, err := s.anyServer().Remove(ctx, name+suffix, client.RemoveRequest{AcceptLoss: true}); err == nil {
				removed++
			}
		}
	}
	return removed
}

// A chore that is always refused would prove nothing in TestOneTeamCannotHarmAnother.
func TestEveryChoreCanSucceed(t *testing.T) {
	inFullSite(t, func(s *site) {
		s.setBound("ci", 0)
		for i, chore := range chores {
			a, b := fmt.Sprint("ci-a", i), fmt.Sprint("ci-b", i)
			words := s.build(a, b, "s")
			s.settle()
			wantRefusal := chore[0].pattern == post+"/init" // it needs a volume from a configuration file
			if err := s.play(chore, words); (err != nil) != wantRefusal {
				s.T.Errorf("chore %d gives %v", i, err)
			}
			s.settle()
			s.removeAll(a, b)
		}
	})
}

// workInShop does the daily work of shop, none of which may wait or be refused.
func (s *site) workInShop() {
	s.mustFill("shop-db")
	s.create(s.ann, "shop-tmp")
	s.Must(s.anyServer().Snapshot(s.ann, "shop-tmp", client.SnapshotRequest{Name: "before"}))
	s.Must(s.anyServer().Remove(s.ann, "shop-tmp", client.RemoveRequest{}))
}

func TestOneTeamCannotHarmAnother(t *testing.T) {
	inFullSite(t, func(s *site) {
		s.create(s.ann, "shop-db")
		s.Must(s.anyServer().Snapshot(s.ann, "shop-db", client.SnapshotRequest{Name: "month-end"}))
		s.workInShop()
		// A third team is idle, and has the oldest removed volume.
		root := s.T.Context()
		s.Must(s.anyServer().CreateProject(root, "blog", client.ProjectRequest{Patterns: []string{"blog-*"}, SizeBytes: new(int64(2 * mib))}))
		s.create(root, "blog-db")
		s.Must(s.anyServer().Remove(root, "blog-db", client.RemoveRequest{}))
		s.leave(40 * mib)
		queries := operatorRoutes(false)
		done, removed := 0, 0
		for step, pick := range s.rng.Perm(4 * len(chores)) {
			words := s.build("ci-a", "ci-b", fmt.Sprint("s", step))
			time.Sleep(time.Duration(s.rng.Int64N(int64(2 * time.Second))))
			if s.play(chores[pick%len(chores)], words) == nil {
				done++
			}
			_ = s.send(request{queries[step%len(queries)].Pattern, "$A", "{}"}, words, time.Second) // only its effect on shop matters
			s.fill("ci-b")
			if s.rng.IntN(4) > 0 {
				removed += s.removeAll("ci-b")
			}
			if s.rng.IntN(3) == 0 {
				removed += s.removeAll("ci-a")
			}
			s.wantSnapshot("shop-db", "month-end")
			if step%10 == 9 {
				s.Must(s.anyServer().Restore(s.ann, "shop-tmp", client.RestoreRequest{})) // even its removed volume is safe
				s.Must(s.anyServer().Remove(s.ann, "shop-tmp", client.RemoveRequest{}))
				s.workInShop()
			}
		}
		s.Must(s.anyServer().Restore(root, "blog-db", client.RestoreRequest{}))
		s.T.Logf("ci has done %d chores, and removed %d volumes", done, removed)
		if done < len(chores) || removed < 15 {
			s.T.Error("ci has done too little to fill the disks")
		}
	})
}
