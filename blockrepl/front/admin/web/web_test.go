package web

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// fakeCluster counts how often it is looked at.
type fakeCluster struct {
	status client.ClusterStatus
	looks  int
	api    func(*http.Request) any // returns the response of the admin API
}

func (f *fakeCluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	response := f.api(r)
	if _, refused := response.(*client.CommandError); refused {
		w.WriteHeader(http.StatusConflict)
	}
	if r.Context().Err() != nil {
		w.WriteHeader(http.StatusGatewayTimeout)
	}
	json.NewEncoder(w).Encode(response)
}

func (f *fakeCluster) PollStatus(context.Context, string) client.ClusterStatus {
	f.looks++
	s := f.status
	s.ClusterVolumes = slices.Clone(s.ClusterVolumes)
	for i := range s.ClusterVolumes {
		s.ClusterVolumes[i].Served = []client.ServedStatus{{Server: "a", Clients: 1, Writes: uint64(f.looks) * 100}}
	}
	return s
}

func (f *fakeCluster) Events(_ context.Context, q client.EventQuery) (client.EventLog, error) {
	log := client.EventLog{Servers: []client.ServerEvents{{Server: "a", Last: 1}}}
	if q.After["a"] < 1 {
		log.Servers[0].Events = []client.StateChange{{Server: "a", Time: time.Now(), Text: "<b>a started</b>", Actor: "admin ann"}}
	}
	return log, nil
}

const evil = `<img src=x onerror=alert(1)>`

// found returns v with a finding of that kind.
func found(v client.ClusterVolume, kind client.FindingKind, why string, next client.Advice) client.ClusterVolume {
	finding.SetVolume(&v, finding.List{finding.New(kind, why, next)})
	return v
}

func unhealthy() *fakeCluster {
	return &fakeCluster{status: client.ClusterStatus{
		Status:  client.Status{Cluster: "lab", Server: "a"},
		Servers: []client.ServerStatus{{Server: "a", Answers: true}, {Server: "c", Reason: "connection refused", Next: "start it"}},
		ClusterVolumes: []client.ClusterVolume{
			{Name: "fine", Label: "shop/" + evil, State: client.StateHealthy, Holder: evil, Master: "a", Roster: []client.MemberStatus{{Server: "a", InSync: true}}},
			found(client.ClusterVolume{Name: evil, State: client.StateDegraded, Master: "a",
				Roster: []client.MemberStatus{{Server: "a", InSync: true}, {Server: "c", Role: client.RoleCopy}}, Lags: []client.ServerLag{{Server: "c", Records: 9, Seconds: 3.2}}},
				finding.Degraded, "c is "+evil, finding.Advise("start c; or, to continue without c: %v; or wait", finding.Run("volume member exclude", "vol1", "c"))),
		},
	}}
}

// The users at the two addresses of a server.
var (
	atMetrics = access.Identity{Kind: access.Anonymous, Role: access.Viewer}
	atAdmin   = access.Identity{Kind: access.LocalUser, Name: "root", Role: access.Admin}
)

// get asks for a page at the metrics address.
func get(h http.Handler, path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequestWithContext(access.With(context.Background(), atMetrics), http.MethodGet, "http://127.0.0.1"+path, nil))
	return w
}

func TestPageShowsProblemsFirstAndEscapesNames(t *testing.T) {
	w := get(New(unhealthy()), "/")
	text := w.Body.String()
	at := 0
	for _, want := range []string{"<title>(1) lab: needs you</title>", "1 of 2 servers answer; 2 volumes, 1 not healthy", "?server=c", "connection refused",
		"&lt;img src=x", "start c; or, to continue without c: <code>blockrepl volume member exclude vol1 c</code><button", "; or wait</p>", `id="volumes"`, "no answer", "fine", "shop/&lt;img", "&lt;b&gt;a started"} {
		next := strings.Index(text[at:], want)
		if next < 0 {
			t.Fatalf("%q is missing, or stands too early:\n%s", want, text)
		}
		at += next
	}
	if strings.Contains(text, "<img") || strings.Contains(text, "<b>a started") {
		t.Errorf("a name became HTML:\n%s", text)
	}
	if csp := w.Header().Get("Content-Security-Policy"); !strings.Contains(csp, "default-src 'none'") || strings.Contains(csp, "unsafe") {
		t.Errorf("policy %q", csp)
	}
	if strings.Contains(text, "<script>") || strings.Contains(text, "style=") {
		t.Error("the policy forbids what stands in the page")
	}
}

// The page of a healthy volume turned red since one disk was slower than another.
func TestSlowServerOfAHealthyVolumeRaisesNoAlarm(t *testing.T) {
	f := unhealthy()
	f.status.Servers = f.status.Servers[:1]
	f.status.ClusterVolumes = []client.ClusterVolume{found(client.ClusterVolume{Name: "vol0", State: client.StateHealthy}, finding.SlowServer, "b is slow", finding.Manual("check the disk of b"))}
	text := get(New(f), "/").Body.String()
	for _, want := range []string{"<title>lab: healthy</title>", `<header class="well">`, "Worth a look", "b is slow"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing:\n%s", want, text)
		}
	}
}

func TestPageServesItsFilesAndNothingElse(t *testing.T) {
	h := New(unhealthy())
	for path, want := range map[string]int{"page.js": 200, "page.css": 200, "uplot.js": 200, "uplot.css": 200, "page.html": 404, "": 404} {
		if got := get(h, Path+path).Code; got != want {
			t.Errorf("%q: status %d, want %d", path, got, want)
		}
	}
	r := httptest.NewRequest(http.MethodGet, Path+"page.js", nil)
	r.Header.Set("If-None-Match", get(h, Path+"page.js").Header().Get("ETag"))
	w := httptest.NewRecorder()
	if h.ServeHTTP(w, r); w.Code != http.StatusNotModified {
		t.Errorf("what has not changed is sent again: status %d", w.Code)
	}
}

// All browsers share one poll, and without browsers there is none.
func TestWatchersShareOnePoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := unhealthy()
		w := newWatch(f)
		var views [3][]sample
		for i := range views {
			go func() {
				for ; len(views[i]) < 3; time.Sleep(pollEvery) {
					v, err := w.current(t.Context())
					if err != nil {
						t.Error(err)
						return
					}
					views[i] = append(views[i], v)
				}
			}()
		}
		synctest.Sleep(time.Minute)
		if f.looks != 3 {
			t.Errorf("%d looks for 3 pieces of news to 3 browsers", f.looks)
		}
		for i := range views {
			v := views[i][2]
			if n := len(v.points); n != 3 || v.points[0].Writes != nil || v.points[2].Writes == nil || *v.points[2].Writes != 100 {
				t.Errorf("browser %d has %d points: %+v", i, n, v.points)
			}
			if got := v.since(views[i][1].at); len(got) != 1 {
				t.Errorf("news has %d points, want the new one", len(got))
			}
			if len(v.shown) != 1 {
				t.Errorf("an event is shown %d times", len(v.shown))
			}
		}
		time.Sleep(time.Hour)
		v, err := w.current(t.Context())
		if err != nil || f.looks != 4 || v.points[3].Writes != nil {
			t.Errorf("after an hour in which nobody watched: %v, %d looks, %+v", err, f.looks, v.points[len(v.points)-1])
		}
	})
}

func TestUpdateHasTheMainPartAndTheMissingPoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := New(unhealthy())
		var last int64
		for range 3 {
			r := httptest.NewRequestWithContext(access.With(t.Context(), atMetrics), http.MethodGet, Path+"news", nil)
			r.Header.Set(lastPointHeader, fmt.Sprint(last))
			w := httptest.NewRecorder()
			h.ServeHTTP(w, r)
			var u update
			err := json.Unmarshal(w.Body.Bytes(), &u)
			if err != nil || len(u.Points) != 1 || !strings.Contains(u.HTML, "connection refused") || strings.Contains(u.HTML, "<html") || u.Title == "" {
				t.Fatalf("got %+v, %v", u, err)
			}
			last = u.Points[0].At
			time.Sleep(pollEvery)
		}
	})
}

func wantPage(t *testing.T, w *httptest.ResponseRecorder, status int, texts ...string) {
	t.Helper()
	if w.Code != status {
		t.Fatalf("status %d, want %d:\n%s", w.Code, status, w.Body)
	}
	for _, text := range texts {
		if text, unwanted := strings.CutPrefix(text, "!"); strings.Contains(w.Body.String(), text) == unwanted {
			t.Errorf("the page has %q: %t\n%.6000s", text, unwanted, w.Body)
		}
	}
}

// fleet has servers s0 to s255, of which the first few are down, and volumes v0 to v1999.
func fleet(down int) *fakeCluster {
	f := new(fakeCluster)
	for i := 255; i >= 0; i-- {
		f.status.Servers = append(f.status.Servers, client.ServerStatus{Server: fmt.Sprint("s", i), Answers: i >= down})
	}
	for i := range 2000 {
		v := client.ClusterVolume{Name: fmt.Sprint("v", i), State: client.StateHealthy, SizeBytes: int64(i) << 30}
		for _, n := range []int{i % 256, (i + 85) % 256, (i + 170) % 256} {
			if v.Roster = append(v.Roster, client.MemberStatus{Server: fmt.Sprint("s", n), InSync: n >= down}); n < down {
				v.State, v.Reason = client.StateDegraded, fmt.Sprintf("s%d is away", n)
			}
		}
		f.status.ClusterVolumes = append(f.status.ClusterVolumes, v)
	}
	return f
}

func TestURLSelectsAndSortsRows(t *testing.T) {
	h := New(fleet(1))
	rowName := regexp.MustCompile(`<th scope="row"><a [^>]*>(\w+)`)
	for _, tt := range []struct {
		query, first string
		rows         int // of volumes and servers; s0 is always on the front page
		text         string
	}{
		{"", "v0 v86 v171", 24 + 1, "Show 1976 healthy volumes"},
		{"state=healthy", "v1 v2 v3", rowsMax + 1, `href="?page=2&amp;state=healthy#volumes"`},
		{"state=healthy&page=9223372036854775807", "v1923", 76 + 1, "1901 to 1976 of 1976"},
		{"state=unhealthy&name=v1%3F1", "v171 s0", 2, "<option selected>unhealthy"},
		{"on=s7&sort=-name", "v1970 v1885", 24 + 2, "<option selected>s7"},
		{"sort=-size", "v1999 v1998", rowsMax + 1, `aria-sort="descending"><a href="?sort=size`},
		{"name=none&servers=all", "s0 s1 s2 s3", 256, "needs you"},
		{"server=s7", "v7 v93", 24, "!Needs you"},
	} {
		w := get(h, "/?"+tt.query)
		wantPage(t, w, 200, tt.text)
		var names []string
		for _, m := range rowName.FindAllStringSubmatch(w.Body.String(), -1) {
			names = append(names, m[1])
		}
		if len(names) != tt.rows || !strings.HasPrefix(strings.Join(names, " "), tt.first) {
			t.Errorf("%q: %d rows %v, want %d from %s", tt.query, len(names), names, tt.rows, tt.first)
		}
	}
	for query, status := range map[string]int{"state=odd": 400, "name=[": 400, "sort=-": 400, "page=0": 400, "volume=x": 404, "server=x": 404} {
		wantPage(t, get(h, "/?"+query), status)
	}
}

func TestLostZoneIsOneEntryThatHidesNoSuspendedVolume(t *testing.T) {
	f := fleet(85)
	f.status.ClusterVolumes[3].State = client.StateSuspended
	w := get(New(f), "/")
	wantPage(t, w, 200, "and 80 more", "1991 volumes degraded as a result", `<li class="note suspended">`, "Show 171 healthy servers")
	if n := strings.Count(w.Body.String(), `<li class="note`); n != 2 || w.Body.Len() > 150<<10 {
		t.Errorf("%d entries in %d bytes", n, w.Body.Len())
	}
}

func TestSplitBrainFavorsNoSideAndOffersOnlyCompleteCommands(t *testing.T) {
	f := unhealthy()
	for i, name := range []string{"v1", "v2"} {
		f.status.ClusterVolumes[i] = found(client.ClusterVolume{Name: name, State: client.StateSplitBrain, Roster: []client.MemberStatus{{Server: "a", InSync: true}}},
			finding.SplitBrain, "two masters", finding.Run("volume resolve", name, "--winner", "a"))
	}
	wantPage(t, get(New(f), "/"), 200, "!in sync", "VOLUME --winner a</code></p>", "v2 --winner a</code><button")
}

func BenchmarkFrontPageOfAFleet(b *testing.B) {
	for _, down := range []int{0, 85} {
		b.Run(fmt.Sprint("down=", down), func(b *testing.B) {
			h := New(fleet(down))
			for b.Loop() {
				b.ReportMetric(float64(get(h, "/").Body.Len()), "bytes")
			}
		})
	}
}

func TestVolumeAndServerPagesShowEverythingAsText(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, began := unhealthy(), time.Now()
		v := &f.status.ClusterVolumes[1]
		v.Server, v.UUID, v.Move = "a", "u1", &client.CopyMove{Volume: evil, From: "c", To: evil, State: client.MoveRunning}
		v.Quarantines = []client.ServerQuarantine{{Server: "a", QuarantineStatus: client.QuarantineStatus{ID: evil, First: 5, Last: 8}}}
		f.status.Servers[0].Place = map[string]string{"rack": evil}
		asked := uint64(0)
		f.api = func(r *http.Request) any {
			switch path.Base(r.URL.Path) {
			case "status":
				asked++
				return client.Status{Volumes: []client.VolumeStatus{{
					Name: evil, Space: &client.SpaceStatus{UsedBytes: 3 << 29}, Placement: &client.Placement{HealAfterSeconds: 3600, Tags: []string{evil}},
					Clients: []client.ClientStatus{{Identity: evil, Writes: asked * 154}}, Waits: &client.WaitStatus{P99Milli: 4.25},
					Peers:  []client.PeerStatus{{Server: "c", LagRecords: 9, LagBytes: 36 << 10}},
					Resync: &client.ResyncStatus{LeftSeconds: 90}, Work: &client.WorkStatus{What: "verify"},
					Archive: &client.ArchiveStatus{Archive: "s3://backup", Oldest: began, LagRecords: 1, Failure: evil},
				}}}
			case "bookmarks":
				return client.VolumeSnapshots{Snapshots: []client.Snapshot{{Time: began.Add(-4 * time.Hour), Automatic: true}, {Name: evil, Time: began.Add(-time.Hour)}}}
			case "volumes":
				return client.VolumeList{Removed: []client.KeptVolume{{Name: "old~u1", UUID: "u1", Keepers: client.KeptOn("s10", "s2")}, {Name: "other~u2"}}}
			}
			<-r.Context().Done() // the event log hangs
			return nil
		}
		h, address := New(f), "/"+link("volume", evil)
		get(h, address)
		time.Sleep(7*time.Second - detailWait)
		wantPage(t, get(h, address), 200, "!<img", "1.5 GiB", `"n">22<`, "36 KiB", "p99 4.2 ms", "1m 30s left", "s3://backup", `cx="75.0%"`,
			"5 to 8", "old~u1", "s2, s10", "!other~u2", "<dd>1h</dd>", "Details of server a are missing", "!do=")
		wantPage(t, get(h, "/?server=a"), 200, "!<img", "rack=&lt;img", "other~u2", "5 to 8", `<section id="moves">`, "a started", "!Drain")
	})
}

func TestDetailsAreSharedAndBounded(t *testing.T) {
	var d details
	since, fetches := time.Now(), 0
	for i := range 2 * detailsMax {
		for _, key := range []string{"popular", fmt.Sprint(i)} {
			d.get(t.Context(), key, since, func(context.Context, *detail, *detail) { fetches++ })
		}
	}
	if fetches != 2*detailsMax+1 || len(d.list) != detailsMax {
		t.Errorf("%d fetches, %d entries", fetches, len(d.list))
	}
}

func TestAsynchronousCopyIsHealthyUnlessItIsAwayOrResyncing(t *testing.T) {
	now := &sample{servers: map[string]*client.ServerStatus{"e": {}}}
	r := newRow(now, &client.ClusterVolume{Master: "a", Lags: []client.ServerLag{{Server: "d", Seconds: 6.2}}, Roster: []client.MemberStatus{
		{Server: "e", Role: client.RoleAsync}, {Server: "d", Role: client.RoleAsync}, {Server: "c", Role: client.RoleAsync}, {Server: "b", Role: client.RoleCopy},
		{Server: "f", Role: client.RoleAsync}}, Resyncs: []client.ServerResync{{Server: "f"}}})
	want := []badge{{"b", "out", "out of sync"}, {"c", "async", "asynchronous"}, {"d", "async", "7 s behind"}, {"e", "out", "no answer"}, {"f", "out", "resyncing"}}
	if got := r.Badges(); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
