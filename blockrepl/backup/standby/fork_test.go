package standby_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// withCopy runs f on a site and a stopped copy of its machines, which will boot into a newer epoch. All sleeps are in
// virtual time.
func withCopy(t *testing.T, f func(w *world, a, twin *site)) {
	for servers := 1; servers <= 2; servers++ {
		t.Run(fmt.Sprint(servers, " servers"), func(t *testing.T) {
			seed := uint64(servers) // only one of the stores keeps versions
			dir := t.TempDir()
			w := &world{tune: func(s *site, o *server.Options) {
				rareAudits(s, o)
				o.DataDir = dir
			}}
			w.begin(t, seed, servers, func(w *world) {
				a := w.a
				w.b.killAll()
				twin := w.newSite(a.name, 1, servers, seed)
				twin.killAll()
				a.create(disk, 8*slotApart)
				a.put(disk, 1, 0)
				time.Sleep(time.Minute)
				w.await("the backup", a.vouches)
				time.Sleep(1234 * time.Millisecond) // between the servers' timers
				for i := range a.Servers {
					from, _ := a.dataDir(i)
					to, _ := twin.dataDir(i)
					a.must(nil, to.RemoveAll(dir))
					a.must(vfs.Clone(from, to, dir, dir))
				}
				f(w, a, twin)
			})
		})
	}
}

// branchHint matches each command with which a message offers a branch.
var branchHint = regexp.MustCompile(`--source (\S+) --at (\d+/\w+)`)

// wantBranches checks that text offers branches with exactly these contents.
func (s *site) wantBranches(text string, want ...stamps) {
	s.w.t.Helper()
	var got []stamps
	for _, hint := range branchHint.FindAllStringSubmatch(text, -1) {
		content, _, err := s.restore(hint[1], hint[2])
		s.must(content, err)
		got = append(got, content)
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		s.w.t.Fatalf("got the branches %v, want %v, in %q", got, want, text)
	}
}

func TestRunningCopyIsAFork(t *testing.T) {
	withCopy(t, func(w *world, a, twin *site) {
		b, ctx := w.b, w.t.Context()
		b.startAll()
		b.follow(client.FollowRequest{})
		b.awaitSameRecord(a, disk)
		id, shared := a.volume(disk).UUID().String(), a.volume(disk).State().Committed
		a.put(disk, 2, 1)
		time.Sleep(time.Minute)
		twin.startAll()
		for range 4 { // for longer than a dead branch stays
			twin.put(disk, 3, 2)
			time.Sleep(30 * time.Second)
			a.put(disk, 4, 2)
			time.Sleep(4 * time.Minute)
		}
		branches := []stamps{row(1, 0, 3), row(1, 2, 4)}
		for _, s := range []*site{a, twin} {
			_, err := s.operator().CheckedBackup(ctx, disk, time.Now())
			b.wantBranches(fmt.Sprint(err), branches...)
		}
		if st := a.status(disk).Archive; len(a.Servers) == 1 && (!st.Forked || !st.Late) {
			w.t.Errorf("the status has %+v", st)
		}
		for _, at := range []string{"", instant()} {
			_, _, err := b.restore(id, at)
			b.wantBranches(fmt.Sprint(err), branches...)
			_, _, err = a.restore(disk, at)
			b.wantBranches(fmt.Sprint(err), branches...)
		}
		b.wantRestored(id, fmt.Sprint(shared), row(1))
		b.wantBranches(fmt.Sprint(twin.wantRestored(disk, "", row(1, 0, 3)).Remarks), row(1, 2, 4)) // its master vouches
		if st := b.status(disk); !st.Standby.Late || !strings.Contains(st.Reason, "two branches") {
			w.t.Errorf("the standby says %q", st.Reason)
		}
		r, err := b.operator().Activate(ctx, client.ActivateRequest{Volumes: []string{disk}})
		b.wantBranches(fmt.Sprint(r.Volumes, err), branches...)

		twin.killAll()
		w.await("the original's backup", a.vouches)
		b.wantBranches(fmt.Sprint(b.wantRestored(id, "", row(1, 2, 4)).Remarks), row(1, 0, 3))
		b.awaitSameRecord(a, disk)
		b.activate(client.ActivateRequest{Volumes: []string{disk}})
		b.want(disk, "", row(1, 2, 4))
	})
}

func TestBootedCopyReplacesAStoppedOriginalAtOnce(t *testing.T) {
	withCopy(t, func(w *world, a, twin *site) {
		a.put(disk, 2, 1)
		time.Sleep(time.Minute)
		a.killAll()
		twin.startAll()
		twin.put(disk, 3, 1)
		began := time.Now()
		w.await("the backup", twin.vouches)
		if took := time.Since(began); took > time.Minute {
			w.t.Errorf("the backup took %v", took)
		}
		remarks := fmt.Sprint(twin.wantRestored(disk, "", row(1, 3)).Remarks)
		twin.wantBranches(remarks, row(1, 2))
		hint := branchHint.FindStringSubmatch(remarks)
		_, err := twin.operator().PlanRestore(w.t.Context(), "back"+client.PartialSuffix, client.FromArchiveRequest{Volume: hint[1], To: hint[2], WithSnapshots: true})
		if !strings.Contains(fmt.Sprint(err), "only one branch") {
			w.t.Errorf("with snapshots: got %v, want a refusal", err)
		}
	})
}

// The copy lacks no record, so it continues the archive, and the idle original has no branch until it adds a record.
func TestOriginalTakesTheArchiveBackFromABootedCopy(t *testing.T) {
	withCopy(t, func(w *world, a, twin *site) {
		twin.startAll()
		twin.put(disk, 3, 1)
		time.Sleep(30 * time.Second)
		if a.vouches() {
			w.t.Error("the original vouches for the copy's backup")
		}
		if got, _, err := a.restore(disk, ""); !archivedStateHint.MatchString(fmt.Sprint(err)) {
			w.t.Errorf("got %v, %v; want a refusal", got, err)
		}
		twin.killAll()
		time.Sleep(5 * time.Minute)
		w.b.startAll()
		_, _, err := w.b.restore(disk, "")
		w.b.wantBranches(fmt.Sprint(err), row(1), row(1, 3))
		w.await("the mended backup", a.vouches)
		w.b.wantRestored(disk, "", row(1))
	})
}
