package settings

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// site is one cluster's directory. All sites of a test share a clock.
type site struct {
	*directory.Metadata
	t   *testing.T
	now *time.Time
}

func sites(t *testing.T) (a, b, c *site) {
	now := new(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC))
	return &site{new(directory.Metadata), t, now}, &site{new(directory.Metadata), t, now}, &site{new(directory.Metadata), t, now}
}

func id(n int) string { return fmt.Sprintf("%016x", n) }

func project(n int, name, pattern string, volumes int64) directory.Project {
	return directory.Project{ID: id(n), Name: name, Patterns: []string{pattern}, Quota: client.ProjectQuota{Volumes: volumes}}
}

func (s *site) put(entries ...directory.Entry) {
	for _, e := range entries {
		if err := e.Check(); err != nil {
			s.t.Fatal(err)
		}
	}
	s.Metadata, _ = s.Merge(entries...)
}

func (s *site) store(list directory.ProjectList) {
	list.Version.Number = s.ProjectList().Version.Number + 1
	s.put(list.Entry())
}

// set replaces all projects, as commands do.
func (s *site) set(projects ...directory.Project) {
	*s.now = s.now.Add(time.Minute)
	s.store(s.ProjectList().Next(projects, *s.now))
	s.put(Revise(s.Metadata, *s.now)...)
}

func (s *site) backup() Settings {
	saved, err := Decode(Of(s.Metadata).Encode())
	if err != nil {
		s.t.Fatal(err)
	}
	return saved
}

// adopt carries a plan out, checks that nothing is left to do, and returns the problems.
func (s *site) adopt(in Input) (problems string) {
	s.t.Helper()
	in.Now = *s.now
	p := NewPlan(s.Metadata, &in)
	s.store(p.List)
	s.put(slices.Concat(p.Revocations, p.Certificates, p.Joins, p.Revisions)...)
	again := NewPlan(s.Metadata, &in)
	if left := slices.Concat(again.Revocations, again.Certificates, again.Joins, again.Revisions, Revise(s.Metadata, *s.now)); len(left) > 0 {
		s.t.Fatalf("a second run would store %s", directory.Encode(left))
	}
	for _, problem := range p.Problems {
		problems += fmt.Sprintf("%s; %s; urgent=%t\n", problem.Text, problem.Next.Text, problem.Urgent)
	}
	return problems
}

func (s *site) follow(from *site) string { return s.adopt(Input{Archived: from.backup()}) }

func (s *site) want(want ...directory.Project) {
	s.t.Helper()
	same := func(a, b directory.Project) bool {
		a.Since = b.Since
		return directory.CompareEncoded(a, b) == 0
	}
	if !slices.EqualFunc(s.Projects(), want, same) {
		s.t.Fatalf("got %+v, want %+v", s.Projects(), want)
	}
}

func wantText(t *testing.T, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSitesThatTakeTurnsAgreeDespiteOldBackups(t *testing.T) {
	for seed := range uint64(20) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			active, standby, restored := sites(t)
			ids := []int{1, 2, 3}
			var backups []Settings
			var all Settings
			for range 30 {
				var projects []directory.Project
				for i, pattern := range r.Perm(3) {
					if r.IntN(5) == 0 {
						ids[i] += 3 // another team gets the name
					}
					if r.IntN(4) > 0 {
						projects = append(projects, project(ids[i], fmt.Sprint("p", i), fmt.Sprint("v", pattern, "*"), r.Int64N(3)))
					}
				}
				active.set(projects...)
				backups = append(backups, active.backup())
				all = all.Merge(active.backup())
				if r.IntN(3) == 0 {
					standby.follow(active)
					standby.adopt(Input{Archived: backups[r.IntN(len(backups))]})
					standby.want(projects...)
					active, standby = standby, active
				}
			}
			restored.adopt(Input{Archived: all.Merge(backups[0])})
			restored.want(active.Projects()...)
		})
	}
}

func TestLaterChangeWinsAndAnUpgradeIsNone(t *testing.T) {
	a, b, _ := sites(t)
	shop := func(volumes int64) directory.Project { return project(1, "shop", "shop-*", volumes) }
	b.set(shop(1))
	a.set(shop(2))
	b.follow(a)
	b.want(shop(1))
	a.set(shop(3))
	b.follow(a)
	if !HasAdoptedQuota(b.Metadata, shop(3)) || HasAdoptedQuota(b.Metadata, shop(4)) || HasAdoptedQuota(a.Metadata, shop(3)) {
		t.Error("only the quota from the archive is adopted")
	}
	a.set(shop(5))
	b.set(shop(4))
	b.follow(a)
	b.want(shop(4))
	b.set()
	wantText(t, b.adopt(Input{Archived: a.backup(), Volumes: Volumes{Projects: map[string]string{id(1): "shop"}}}), "was removed in this cluster")
	b.want()
}

func TestOwnVolumeNeverChangesItsProject(t *testing.T) {
	a, b, _ := sites(t)
	blog, shop := project(1, "blog", "blog-*", 0), project(2, "shop", "shop-*", 7)
	own := directory.Volume{ID: record.VolumeID{1}, Naming: directory.Naming{Name: "shop-own", State: directory.Living}}
	b.put(own.Entry())
	a.set(blog, shop)
	wantText(t, b.follow(a), "project create shop --volumes 'shop-*' --max-volumes 7 --project-id "+id(2))
	b.want(blog)
	b.adopt(Input{Archived: a.backup(), Volumes: Volumes{Movable: map[record.VolumeID]bool{own.ID: true}}})
	b.want(blog, shop)
	a.set(project(1, "blog", "shop-*", 0))
	wantText(t, b.follow(a), "would move shop-own")
	b.want(blog, shop)
}

func TestNamesakesStayApartUntilTheyAreJoined(t *testing.T) {
	a, b, c := sites(t)
	needed := Volumes{Projects: map[string]string{id(1): "shop"}}
	wantText(t, b.adopt(Input{Volumes: needed}), "lacks the patterns")
	a.set(project(1, "shop", "shop-*", 1))
	b.set(project(2, "shop", "shop-*", 2))
	a.set(project(1, "shop", "shop-*", 3))
	wantText(t, b.adopt(Input{Archived: a.backup(), Volumes: needed}), "project join shop; urgent=true")
	b.want(project(2, "shop", "shop-*", 2))

	join := directory.JoinOf(id(2), id(1))
	b.put(directory.EntryOf(join))
	if problems := b.adopt(Input{Archived: a.backup(), Volumes: needed}) + a.follow(b) + c.adopt(Input{Archived: a.backup().Merge(b.backup())}); problems != "" {
		t.Error(problems)
	}
	b.want(project(2, "shop", "shop-*", 3))
	for _, s := range []*site{a, b, c} {
		for _, n := range []int{1, 2} {
			if p, _ := s.ProjectOfBackup(record.VolumeID{1}, id(n)); p.Name != "shop" {
				t.Errorf("id %d belongs to %q", n, p.Name)
			}
		}
	}
	a.set()
	b.follow(a)
	b.want(project(2, "shop", "shop-*", 3))

	join.Version, join.Undone = 1, true
	b.put(directory.EntryOf(join))
	b.follow(a)
	if ids := b.OtherIDs(id(2)); len(ids) > 0 {
		t.Errorf("after the undo the project has the ids %v", ids)
	}
}

func TestCertificatesOfARemovedProjectStayOut(t *testing.T) {
	a, b, _ := sites(t)
	a.set(project(1, "blog", "blog-*", 0), project(2, "shop", "shop-*", 0))
	issued := *a.now
	a.set(project(3, "shop", "shop-*", 0))
	b.follow(a)
	b.set(project(4, "blog", "blog-*", 0), b.Projects()[0])
	wantText(t, fmt.Sprint(b.CertifiedProjects([]string{"blog", "shop"}, issued)), "blog (removed) shop (removed)")
}

func TestRevocationsLockOutNoServerAndNoFutureCertificate(t *testing.T) {
	a, b, _ := sites(t)
	early := a.now.Add(-time.Hour)
	credential := func(name string, issued time.Time) directory.Entry {
		return directory.Credential{Server: record.MustServerID(name), Serial: "f" + name, Issued: issued}.Entry()
	}
	for _, name := range []string{"a", "b", "c"} {
		a.put(directory.Replacement(name, *a.now).Entry())
	}
	a.put(directory.Revocation{Name: "ann", Until: early}.Entry(), directory.Revocation{Name: "boss", Until: a.now.AddDate(9, 0, 0)}.Entry(),
		directory.Revocation{Name: "a", Serial: "fa"}.Entry(), credential("d", early),
		directory.Server{ID: record.MustServerID("d"), Standing: directory.Standing{Change: 1, State: directory.Retired}}.Entry())
	b.put(credential("a", early), credential("b", *a.now))
	for i, want := range []string{"ann", "ann b d"} {
		wantText(t, b.adopt(Input{Archived: a.backup(), Replaces: i == 1, Servers: []record.ServerID{record.MustServerID("c")}}), "boss is not taken over")
		var names []string
		for _, r := range b.Revocations() {
			names = append(names, r.Name)
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("%q are revoked, want %q", got, want)
		}
	}
}

func TestSettingsKeepTheirFormat(t *testing.T) {
	const golden = `{"projects":[{"id":"0000000000000001","version":7,"project":{"id":"0000000000000001","name":"shop","patterns":["shop-*"],"quota":{"volumes":3}},"adopted":true},` +
		`{"id":"0000000000000002","version":1,"removed":{"id":"0000000000000002","name":"blog","time":"2026-01-01T00:00:00Z"}}],` +
		`"joins":[{"id":"0000000000000001-0000000000000003","version":2,"undone":true}],"revocations":[{"name":"ann","until":"2026-01-01T00:00:00Z"}],` +
		`"certificates":[{"id":"1 eve","version":1,"role":"admin","name":"eve","serial":"1","issued":"2026-01-01T00:00:00Z","begins":"2026-01-01T00:00:00Z","ends":"2027-01-01T00:00:00Z"}]}`
	if s, err := Decode([]byte(golden)); err != nil || string(s.Encode()) != golden {
		t.Errorf("got %s, %v", s.Encode(), err)
	}
	for good, bad := range map[string]string{`"removed"`: `"other"`, `["shop-*"]`: `[]`, `1-00`: `4-00`, `:7`: `:18446744073709551615`, `"ann"`: `""`} {
		if _, err := Decode([]byte(strings.Replace(golden, good, bad, 1))); err == nil {
			t.Errorf("%s is accepted in place of %s", bad, good)
		}
	}
}

// sees lists a certificate of a client, as its first use does.
func (s *site) sees(name, serial string) directory.Certificate {
	c := directory.Certificate{Role: "client", Name: name, Serial: serial, Issued: *s.now}
	s.put(directory.EntryOf(directory.IssuanceOf(c, *s.now, s.now.AddDate(1, 0, 0), nil)))
	return c
}

func TestCertificateFromAnArchiveIsMarkedUntilItsFirstUse(t *testing.T) {
	a, b, _ := sites(t)
	db := a.sees("db", "1")
	b.follow(a)
	if list := b.Issuances(); len(list) != 1 || b.Lists(db) || !b.backup().IsEmpty() {
		t.Errorf("got %+v, want one archived certificate", list)
	}
	b.sees("db", "1")
	b.follow(a)
	if !b.Lists(db) {
		t.Error("a used certificate still counts as archived")
	}
}

func TestRevocationSparesACertificateThatOnlyThisClusterLists(t *testing.T) {
	a, b, _ := sites(t)
	theirs, own, shared := a.sees("db", "1"), b.sees("db", "2"), a.sees("web", "3")
	b.sees("web", "3")
	a.follow(b)
	a.put(directory.Revocation{Name: "db", Until: *a.now}.Entry(), directory.Revocation{Name: "web", Until: *a.now}.Entry())
	wantText(t, b.follow(a), "cert revoke db; urgent=true")
	if b.Revokes(own) != nil || b.Revokes(theirs) == nil || b.Revokes(shared) == nil {
		t.Errorf("got %+v, want all but certificate 2 revoked", b.Revocations())
	}
	b.put(directory.Revocation{Name: "db", Until: *a.now}.Entry())
	if problems := b.follow(a); problems != "" {
		t.Error(problems)
	}
}

func TestBackupHasABoundedListOfCertificates(t *testing.T) {
	a, _, _ := sites(t)
	var last directory.Certificate
	for n := range 400 {
		*a.now = a.now.Add(time.Second)
		last = a.sees(strings.Repeat("x", 2000), fmt.Sprint(n))
	}
	if s := a.backup(); len(s.Encode()) > certificateBytesMax+1000 || s.Certificates[0].Serial != last.Serial {
		t.Errorf("got %d bytes, beginning with certificate %s", len(s.Encode()), s.Certificates[0].Serial)
	}
}
