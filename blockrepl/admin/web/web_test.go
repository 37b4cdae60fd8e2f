package web

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// fakeCluster counts how often it is looked at.
type fakeCluster struct {
	status client.ClusterStatus
	looks  int
}

func (f *fakeCluster) Survey(context.Context, string) client.ClusterStatus {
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
		log.Servers[0].Events = []client.StateChange{{Server: "a", Time: time.Now(), Text: "<b>a started</b>"}}
	}
	return log, nil
}

const evil = `<img src=x onerror=alert(1)>`

func unhealthy() *fakeCluster {
	return &fakeCluster{status: client.ClusterStatus{
		Status:  client.Status{Cluster: "lab", Server: "a"},
		Servers: []client.ServerStatus{{Server: "a", Answers: true}, {Server: "c", Reason: "connection refused", Next: "start it"}},
		ClusterVolumes: []client.ClusterVolume{
			{Name: "fine", State: client.StateHealthy, Holder: evil, Master: "a", Roster: []client.MemberStatus{{Server: "a", InSync: true}}},
			{Name: evil, State: client.StateDegraded, Reason: "c is " + evil, Next: "start c; or, to go on without c: blockrepl forget vol1 c; or wait", Master: "a",
				Roster: []client.MemberStatus{{Server: "a", InSync: true}, {Server: "c", Role: client.RoleCopy}}, Lags: []client.ServerLag{{Server: "c", Records: 9, Seconds: 3.2}}},
		},
	}}
}

func get(h http.Handler, path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w
}

func TestPageHasTroubleFirstAndNamesStayText(t *testing.T) {
	w := get(New(unhealthy()), "/")
	text := w.Body.String()
	at := 0
	for _, want := range []string{"<title>(2) lab: needs you</title>", "1 of 2 servers answer; 2 volumes, 1 not healthy", "server c", "connection refused",
		"&lt;img src=x", "start c; or, to go on without c: <code>blockrepl forget vol1 c</code><button", "; or wait</p>", `id="volumes"`, "4 s behind", "fine", "&lt;b&gt;a started"} {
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
func TestSlowServerOfAHealthyVolumeAlarmsNobody(t *testing.T) {
	f := unhealthy()
	f.status.Servers = f.status.Servers[:1]
	f.status.ClusterVolumes = []client.ClusterVolume{{Name: "vol0", State: client.StateHealthy, Reason: "b is slow", Next: "check the disk of b"}}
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
func TestAllWhoWatchShareOneLook(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := unhealthy()
		w := newWatch(f)
		var views [3][]view
		for i := range views {
			go func() {
				for last := (time.Time{}); len(views[i]) < 3; {
					v, err := w.look(t.Context(), last)
					if err != nil {
						t.Error(err)
						return
					}
					views[i], last = append(views[i], v), v.at
				}
			}()
		}
		time.Sleep(time.Minute)
		synctest.Wait()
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
			if len(v.picture.Events) != 1 {
				t.Errorf("an event is told %d times", len(v.picture.Events))
			}
		}
		time.Sleep(time.Hour)
		v, err := w.look(t.Context(), time.Time{})
		if err != nil || f.looks != 4 || v.points[3].Writes != nil {
			t.Errorf("after an hour in which nobody watched: %v, %d looks, %+v", err, f.looks, v.points[len(v.points)-1])
		}
	})
}

func TestNewsComesAsTheClusterChanges(t *testing.T) {
	s := httptest.NewServer(New(unhealthy()))
	defer s.Close()
	res, err := http.Get(s.URL + Path + "news")
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	line, err := bufio.NewReader(res.Body).ReadString('\n')
	var u update
	if err != nil || json.Unmarshal([]byte(strings.TrimPrefix(line, "data: ")), &u) != nil {
		t.Fatalf("%v: %q", err, line)
	}
	if len(u.Points) != 1 || !strings.Contains(u.HTML, "connection refused") || strings.Contains(u.HTML, "<html") || u.Title == "" {
		t.Errorf("got %+v", u)
	}
}

func TestOneBrowserTooManyIsRefused(t *testing.T) {
	p := &pages{watch: newWatch(unhealthy()), watchers: make(chan struct{}, 1)}
	p.watchers <- struct{}{}
	w := httptest.NewRecorder()
	p.news(w, httptest.NewRequest(http.MethodGet, Path+"news", nil))
	if w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), "close one") {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

func TestManyVolumesAreCutAtTheGoodOnes(t *testing.T) {
	s := client.ClusterStatus{}
	for i := range rowsMax + 7 {
		s.ClusterVolumes = append(s.ClusterVolumes, client.ClusterVolume{Name: fmt.Sprint("v", i), State: client.StateHealthy})
	}
	s.ClusterVolumes[rowsMax+6].State = client.StateSplitBrain
	p := draw(&s, nil, nil)
	if len(p.Volumes) != rowsMax || p.More != 7 || p.Volumes[0].State != client.StateSplitBrain {
		t.Errorf("%d volumes, %d more, the first is %s", len(p.Volumes), p.More, p.Volumes[0].State)
	}
}

func TestAsynchronousCopyIsWellUnlessItsServerIsAway(t *testing.T) {
	v := volume{ClusterVolume: &client.ClusterVolume{Master: "a", Lags: []client.ServerLag{{Server: "d", Seconds: 7}}}, away: []string{"e"}}
	for server, want := range map[string]standing{"c": {"async", "asynchronous"}, "d": {"async", "7 s behind"}, "e": {"out", "out of sync"}} {
		if got := v.Standing(client.MemberStatus{Server: server, Role: client.RoleAsync}); got != want {
			t.Errorf("%s: got %+v, want %+v", server, got, want)
		}
	}
	if got := v.Standing(client.MemberStatus{Server: "d", Role: client.RoleCopy}); got.Class != "out" {
		t.Errorf("a copy that writes should wait for: %+v", got)
	}
}
