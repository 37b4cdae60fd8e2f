package admin_test

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func TestStatusShowsEveryServersPosition(t *testing.T) {
	c := servertest.NewCluster(t, 3, servertest.Patient)
	c.Start(0, 1, 2)
	cl := c.Connect(0, "db1")
	for n := range 10 {
		cl.Write(int64(n*4096), bytes.Repeat([]byte("x"), 4096))
	}
	c.AwaitHealthy(0, 1, 2)
	st, code := servertest.Ask[client.Status](t, c.Servers[0], "GET", "/v1/status", "")
	if code != http.StatusOK || st.Cluster != "lab" || st.Server != "a" || len(st.Volumes) != 1 {
		t.Fatalf("status %d: %+v", code, st)
	}
	v := st.Volumes[0]
	if v.Role != "master" || v.Epoch != "1.a" || v.Last < 11 || v.Committed != v.Last || v.Holder != "db1" || v.Master != "a" ||
		strings.Join(v.InSync, "") != "abc" || v.SizeBytes != servertest.VolumeSize || v.JournalBytes == 0 || v.OnDegraded != "suspend" {
		t.Errorf("volume: %+v", v)
	}
	if len(v.Clients) != 1 || v.Clients[0].Identity != "db1" || v.Clients[0].Writes != 10 {
		t.Errorf("clients: %+v", v.Clients)
	}
	if len(v.Peers) != 2 || v.Peers[0].Server != "b" || v.Peers[0].State != "live" || !v.Peers[0].InSync {
		t.Errorf("peers: %+v", v.Peers)
	}
}

func TestStatusShowsVerifyProgress(t *testing.T) {
	c := servertest.NewCluster(t, 1, nil)
	c.Start(0)
	v := c.Servers[0].Volume("vol0")
	w := v.BeginWork("verify", 1000)
	w.Reach(400)
	other := v.BeginWork("init", 2000)
	st, _ := servertest.Ask[client.Status](t, c.Servers[0], "GET", "/v1/status", "")
	if got := st.Volumes[0].Work; got == nil || got.What != "init" || got.DoneBytes != 0 || got.TotalBytes != 2000 || got.LeftSeconds != 0 {
		t.Errorf("work: %+v", got)
	}
	w.End() // not the one that is shown
	other.Reach(3000)
	st, _ = servertest.Ask[client.Status](t, c.Servers[0], "GET", "/v1/status", "")
	if got := st.Volumes[0].Work; got == nil || got.DoneBytes != 2000 {
		t.Errorf("work: %+v", got)
	}
	other.End()
	if st, _ = servertest.Ask[client.Status](t, c.Servers[0], "GET", "/v1/status", ""); st.Volumes[0].Work != nil {
		t.Errorf("work that has ended: %+v", st.Volumes[0].Work)
	}
}

func TestCommandsAreAnsweredOrRefusedWithAdvice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// A promotion leaves out a server that does not answer in time, but waits for its lease.
		c := servertest.NewMemCluster(t, 3, func(o *server.Options) { o.PeerTimeout = 4 * time.Second })
		c.Start(0, 1, 2)
		c.Connect(0, "client").Write(0, []byte("x"))
		c.AwaitHealthy(0, 1, 2)
		dry, code := servertest.Ask[client.PromoteReport](t, c.Servers[1], "POST", "/v1/volumes/vol0/promotions", `{"dry_run":true}`)
		if code != http.StatusOK || !dry.Allowed || !dry.Graceful || dry.Candidate != "b" || len(dry.Servers) != 3 {
			t.Errorf("dry run %d: %+v", code, dry)
		}
		for _, q := range []struct{ method, path, body, code string }{
			{"POST", "/promotions", `{"no_such_key":1}`, "bad-request"},
			{"POST", "/forget", `{"server":"NO ID"}`, "bad-request"},
			{"POST", "/forget", `{"server":"a"}`, "refused"},
			{"POST", "/resolve", `{"keep":"NO ID"}`, "bad-request"},
			{"POST", "/resolve", `{"keep":"a"}`, "refused"},
			{"PATCH", "", `{"size_bytes":1000}`, "bad-request"},
			{"PATCH", "", `{"size_bytes":512}`, "refused"},
			{"PATCH", "", `{"on_degraded":"perhaps"}`, "bad-request"},
			{"PATCH", "", `{"keep_bytes":-1}`, "bad-request"},
			{"POST", "/verify", `{"from":"a"}`, "bad-request"},
		} {
			e, status := servertest.Ask[client.CommandError](t, c.Servers[0], q.method, "/v1/volumes/vol0"+q.path, q.body)
			if e.Code != q.code || e.Text == "" || status < 400 {
				t.Errorf("%s %s %s: got %d %+v, want code %s", q.method, q.path, q.body, status, e, q.code)
			}
		}
		c.Kill(0)
		rep, _ := c.Operator(1).Promote(t.Context(), "vol0", client.PromoteRequest{DryRun: true})
		if rep.Graceful || len(rep.Servers) != 3 || rep.InSync == nil || rep.Warning != "" {
			t.Errorf("dry run without the master: %+v", rep)
		}
		done, code := servertest.Ask[client.PromoteReport](t, c.Servers[1], "POST", "/v1/volumes/vol0/promotions", `{"old_master_dead":true}`)
		if code != http.StatusOK || !done.Allowed || done.Epoch == "" || strings.Join(done.InSync, "") != "bc" ||
			!strings.HasPrefix(done.Warning, "a must not be promoted") {
			t.Errorf("promote %d: %+v", code, done)
		}
	})
}

func TestMetricsAndEvents(t *testing.T) {
	c := servertest.NewCluster(t, 1, nil)
	c.Start(0)
	c.Connect(0, "client").Write(0, []byte("x"))
	rec := httptest.NewRecorder()
	servertest.APIOf(c.Servers[0]).ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), "GET", "/metrics", nil))
	for _, want := range []string{
		`blockrepl_volume_state{cluster="lab",state="healthy",volume="vol0"} 1`,
		`blockrepl_volume_master{cluster="lab",volume="vol0"} 1`,
		`blockrepl_volume_number{cluster="lab",volume="vol0",what="last"} 3`,
	} {
		if !strings.Contains(rec.Body.String(), want) {
			t.Errorf("metrics lack %s", want)
		}
	}
	rec = httptest.NewRecorder()
	servertest.APIOf(c.Servers[0]).ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), "GET", "/metrics?brief", nil))
	text := rec.Body.String()
	if n := strings.Count(text, `volume="vol0"`); n < 10 || n > 30 || !strings.Contains(text, `blockrepl_volume_request_seconds_count{cluster="lab",kind="write"} 1`) {
		t.Errorf("the brief metrics have %d series of the volume, or lack its write:\n%s", n, text)
	}
	events, _ := servertest.Ask[[]client.StateChange](t, c.Servers[0], "GET", "/v1/events", "")
	if len(events) == 0 || events[0].Volume != "vol0" || events[0].Text == "" {
		t.Errorf("events: %+v", events)
	}
}

func TestLabelIsShownAfterARestart(t *testing.T) {
	const label = `shop/db "x" a=b`
	c := servertest.NewCluster(t, 1, nil)
	c.Start(0)
	c.AwaitHealthy(0)
	if _, err := c.Operator(0).Set(t.Context(), "vol0", client.SetRequest{Label: new("\x1b[2J")}); err == nil {
		t.Error("a control character is accepted")
	}
	c.Must(c.Operator(0).Set(t.Context(), "vol0", client.SetRequest{Label: new(label)}))
	c.Kill(0)
	c.Start(0)
	c.AwaitHealthy(0)
	s, err := c.Operator(0).ClusterStatus(t.Context(), "")
	if s = s.Select(client.Filter{Name: "shop/*"}); err != nil || len(s.ClusterVolumes) != 1 || s.ClusterVolumes[0].Label != label {
		t.Errorf("status has %+v: %v", s.ClusterVolumes, err)
	}
	if list, err := c.Operator(0).Volumes(t.Context()); err != nil || list.Volumes[0].Label != label {
		t.Errorf("the list is %+v: %v", list, err)
	}
	rec := httptest.NewRecorder()
	servertest.APIOf(c.Servers[0]).ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), "GET", "/metrics", nil))
	if want := `blockrepl_volume_info{cluster="lab",label="shop/db \"x\" a=b",volume="vol0"} 1`; !strings.Contains(rec.Body.String(), want) {
		t.Errorf("metrics lack %s", want)
	}
	c.Must(c.Operator(0).Set(t.Context(), "vol0", client.SetRequest{Label: new("")}))
	c.Await(0, "the label is gone", func(v client.VolumeStatus) bool { return v.Label == "" })
}
