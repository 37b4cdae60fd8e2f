package commands

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// Bug: without an archive, backup status ended with 3, and with 0 under --json. And only with --json did the status of
// one volume fail for the certificate of a server that does not hold it.
func TestJSONKeepsTheExitStatusOfAStatus(t *testing.T) {
	addr := adminServer(t, func(w http.ResponseWriter, r *http.Request) {
		s := client.ClusterStatus{Status: client.Status{Server: "a"}, Servers: []client.ServerStatus{{Server: "a", Answers: true}},
			ClusterVolumes: []client.ClusterVolume{{Name: "db", State: client.StateHealthy, Roster: []client.MemberStatus{{Server: "a"}}}}}
		if !r.URL.Query().Has(client.OnlyParameter) {
			s.Servers = append(s.Servers, client.ServerStatus{Server: "z", Answers: true, Certificates: []client.CertificateStatus{{State: client.CertificateEnded}}})
		}
		answering(s)(w, r)
	})
	for line, want := range map[string]int{"backup status": term.ExitRefused, "status": term.ExitUnhealthy, "status db": term.ExitOK, "status web": term.ExitError} {
		for _, form := range []string{"", " --json"} {
			if got, _, errs := runHere(t, strings.Fields(line+form+" --admin "+addr)...); got != want {
				t.Errorf("%s%s: exit %d, want %d: %s", line, form, got, want, errs)
			}
		}
	}
}

func TestJSONKeepsTheExitStatusOfQueries(t *testing.T) {
	atCluster(t, func(o operator) {
		o.settle()
		for _, line := range []string{"status", "status vol0", "status none", "status --on none", "status --server b", "jobs", "events",
			"volume list", "volume list --on none", "volume show vol0", "volume show none", "volume member list none", "volume scrub none",
			"snapshot list", "snapshot list none", "backup status", "backup list", "backup verify none", "backup archive show",
			"disk list", "server list", "server heal b --dry-run", "server drain b --dry-run", "share list", "share show none",
			"project list", "project show none"} {
			want, _ := o.try(line)
			o.do(line+" --json", want, "")
		}
	})
}

func TestStatusAPIAndMetricsShowTheSameFindings(t *testing.T) {
	atCluster(t, func(o operator) {
		o.Stop(2, false)
		o.settle()
		get := func(path string) string {
			rec := httptest.NewRecorder()
			servertest.APIOf(o.Servers[0]).ServeHTTP(rec, httptest.NewRequest(http.MethodGet, "http://127.0.0.1"+path, nil))
			return rec.Body.String()
		}
		read := func(text string) (list []string) {
			var s client.ClusterStatus
			if err := json.Unmarshal([]byte(text), &s); err != nil {
				o.T.Fatalf("%v: %s", err, text)
			}
			for _, f := range s.Findings {
				if f.Kind != finding.FillingDisk { // that depends on the host
					list = append(list, fmt.Sprintf("kind=%q,level=%q,name=%q", f.Kind, f.Severity, f.Subject.Names[0]))
				}
			}
			return list
		}
		printed := read(o.do("status --json", term.ExitUnhealthy, ""))
		if served := read(get("/v1/status?cluster")); len(printed) < 2 || !slices.Equal(printed, served) {
			o.T.Errorf("status has %v, and the API %v", printed, served)
		}
		metrics := get("/metrics?brief")
		for _, labels := range printed {
			if !strings.Contains(metrics, labels) {
				o.T.Errorf("no metric has %s", labels)
			}
		}
		const want = `kind="server-down",level="notice",name="c"`
		if got := read(o.do("status --json --name other", term.ExitOK, "")); !slices.Contains(got, want) || strings.Contains(fmt.Sprint(got), `level="error"`) {
			o.T.Errorf("without the volume: got %v, want %v and no error", got, want)
		}
	})
}
