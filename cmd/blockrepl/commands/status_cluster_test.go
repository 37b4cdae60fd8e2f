package commands

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
)

// clusterOf is a cluster of a, b and c with volumes vol1 … of 10 GiB. Where c is away all are degraded.
func clusterOf(volumes int, away bool) *client.ClusterStatus {
	s := &client.ClusterStatus{Status: client.Status{Cluster: "lab", Server: "a", Version: "1.2.3", Volumes: []client.VolumeStatus{}}}
	for _, id := range []string{"a", "b", "c"} {
		s.Servers = append(s.Servers, client.ServerStatus{Server: id, Answers: true, Version: "1.2.3", UpSeconds: 266400, FreeBytes: 118 << 30, Volumes: volumes, Leads: volumes / 3})
	}
	if away {
		s.Servers[2] = client.ServerStatus{Server: "c", Reason: "connection refused", Next: "start it"}
	}
	for i := range volumes {
		v := client.ClusterVolume{Name: fmt.Sprintf("database-%d", i+1), State: client.StateHealthy, SizeBytes: 10 << 30, Server: "a", Master: "a", InSync: []string{"a", "b", "c"}, Holder: "db1",
			Slowest: &client.ServerWait{Server: "b", WaitStatus: client.WaitStatus{MedianMilli: 0.84}}}
		if away {
			v.State, v.InSync = client.StateDegraded, v.InSync[:2]
			finding.SetVolume(&v, finding.List{finding.New(finding.OutOfSync, fmt.Sprintf("c is not in sync: it lacks %d records", i+1),
				finding.Advise("start c; or, to continue without c: %v", finding.Run("volume member exclude", v.Name, "c")))})
			v.Roster = []client.MemberStatus{{Server: "a", InSync: true}, {Server: "b", InSync: true}, {Server: "c"}}
		}
		s.ClusterVolumes = append(s.ClusterVolumes, v)
	}
	return s
}

func TestTwentyVolumesFitOnAScreen(t *testing.T) {
	for _, away := range []bool{false, true} {
		for _, p := range []*page{{width: 80}, {width: 80, rates: map[string]overview.Rate{}}} {
			s := &statusResponse{ClusterStatus: *clusterOf(20, away)}
			lines := s.lines(p)
			for _, line := range lines {
				if n := utf8.RuneCountInString(line); n > 80 {
					t.Errorf("%d columns: %q", n, line)
				}
			}
			if most := 26; !away && len(lines) > most || len(lines) > most+5 {
				t.Errorf("%d lines:\n%s", len(lines), strings.Join(lines, "\n"))
			}
		}
	}
}

func TestProblemsAreListedFirstAndOnce(t *testing.T) {
	s := &statusResponse{ClusterStatus: *clusterOf(20, true)}
	s.ClusterVolumes[7] = clusterOf(8, false).ClusterVolumes[7]
	s.ClusterVolumes[9].State = client.StateSuspended
	finding.SetVolume(&s.ClusterVolumes[9], finding.List{finding.New(finding.Suspended, "writes are blocked", finding.Manual("start b"))})
	text := strings.Join(s.lines(new(page)), "\n")
	at := -1
	for _, want := range []string{
		"cluster lab: 2 of 3 servers answer, 19 of 20 volumes are not healthy",
		"c       no answer", "! connection refused", "next: start it", "a       up 3d 2h   1.2.3    118 GiB",
		"database-10  suspended", "! writes are blocked", "next: start b",
		"database-1   degraded", "! database-1, and the other 17 likewise: c is not in sync: it lacks 1 records", "next: start c; or, to continue without c: blockrepl volume member exclude VOLUME c",
		"database-8   healthy",
	} {
		next := strings.Index(text, want)
		if next <= at || strings.Count(text, want) != 1 {
			t.Errorf("%q is at %d, after %d:\n%s", want, next, at, text)
		}
		at = next
	}
}

// Without TLS, servers do not query each other, but they are still running.
func TestUnqueriedServerIsNotShownAsAway(t *testing.T) {
	s := &statusResponse{ClusterStatus: *clusterOf(1, false)}
	s.Servers[1] = client.ServerStatus{Server: "b", Linked: true, Reason: "server b takes no command over a link without TLS", Next: "configure [peer_tls]"}
	text := strings.Join(s.lines(new(page)), "\n")
	for _, want := range []string{"cluster lab: 3 servers, 1 volume, healthy", "b       not asked", "! server b takes no command", "next: configure [peer_tls]"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing:\n%s", want, text)
		}
	}
}

func TestClusterStatusSetsTheExitCode(t *testing.T) {
	split := clusterOf(3, false)
	split.ClusterVolumes[2].State = client.StateSplitBrain
	detail := clusterOf(3, false)
	detail.ClusterVolumes[1].Detail = &healthyStatus().Volumes[0]
	for _, tt := range []struct {
		status *client.ClusterStatus
		args   string
		code   int
		want   string
	}{
		{clusterOf(3, false), "", term.ExitOK, "3 volumes, all healthy"},
		{clusterOf(3, true), "", term.ExitUnhealthy, "3 of 3 volumes are not healthy"},
		{split, "", term.ExitSplitBrain, "split-brain"},
		{split, "database-1", term.ExitOK, "database-1"},
		{detail, "database-2", term.ExitOK, "writes wait 0.8 ms"},
		{split, "database-4", term.ExitError, ""},
	} {
		addr := adminServer(t, func(w http.ResponseWriter, r *http.Request) {
			if !r.URL.Query().Has("cluster") || r.URL.Query().Get("detail") != tt.args {
				t.Errorf("%q asks %s", tt.args, r.URL)
			}
			answering(tt.status)(w, r)
		})
		args := append([]string{"status", "--admin", addr}, strings.Fields(tt.args)...)
		code, out, errs := runHere(t, args...)
		if code != tt.code || !strings.Contains(out, tt.want) {
			t.Errorf("%q: exit %d, want %d and %q; %s%s", tt.args, code, tt.code, tt.want, out, errs)
		}
		if code == term.ExitError {
			continue
		}
		_, out, _ = runHere(t, append(args, "--json")...)
		var got client.ClusterStatus
		if err := json.Unmarshal([]byte(out), &got); err != nil || got.Server != "a" || len(got.Servers) != 3 || len(got.ClusterVolumes) == 0 {
			t.Errorf("%q --json: %v, %s", tt.args, err, out)
		}
	}
}

func TestChangeOfManyVolumesIsMerged(t *testing.T) {
	before, now := clusterOf(3, false), clusterOf(3, true)
	if got := changesOf(nil, now); got != nil {
		t.Errorf("at the first answer: %q", got)
	}
	now.ClusterVolumes[0].Master = "b"
	now.ClusterVolumes[2].Name = "vol9"
	want := []string{"server c: does not answer: connection refused", "database-1 and 1 more: degraded, was healthy", "database-1: master b, was a",
		"database-1 and 1 more: in sync a b, was a b c", "vol9: is there", "database-3: is gone"}
	got := changesOf(before, now)
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := changesOf(now, now); len(got) != 0 {
		t.Errorf("nothing has changed but %q", got)
	}
}

func TestLiveViewFitsTheTerminal(t *testing.T) {
	lines, changes := strings.Fields("1 2 3 4 5 6 7 8 9"), strings.Fields("x y z u v w")
	for _, tt := range []struct {
		height int
		want   string
	}{
		{17, "1 2 3 4 5 6 7 8 9  CHANGES x y z u v w"},
		{15, "1 2 3 4 5 6 7 8 9  CHANGES x y z u"},
		{12, "1 2 3 4 5 6 … 3 more lines below; the problems are listed above  CHANGES x y z"},
		{2, "… 9 more lines below; the problems are listed above  CHANGES x y z"},
	} {
		got := fit(lines, changes, tt.height)
		if strings.Join(got, " ") != tt.want || len(got) > max(tt.height, 6) {
			t.Errorf("height %d: %q, want %q", tt.height, got, tt.want)
		}
	}
}

func TestLabelsGetAColumnOnlyIfAVolumeHasOne(t *testing.T) {
	s := &statusResponse{ClusterStatus: *clusterOf(2, false)}
	if text := strings.Join(s.volumes(&page{}), "\n"); strings.Contains(text, "LABEL") {
		t.Errorf("without labels:\n%s", text)
	}
	s.ClusterVolumes[1].Label = "shop/db"
	lines := s.volumes(&page{})
	for i, want := range []string{"LABEL", "-", "shop/db"} {
		if got := strings.Fields(lines[i])[labelColumn]; got != want {
			t.Errorf("got %q, want %q in %q", got, want, lines[i])
		}
	}
}
