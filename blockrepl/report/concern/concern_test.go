package concern

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

func statusOf(t *testing.T, fields string) (s *client.ClusterStatus) {
	t.Helper()
	if err := json.Unmarshal([]byte(`{"cluster":"lab","server":"a",`+fields+"}"), &s); err != nil {
		t.Fatal(err)
	}
	return s
}

func brief(list finding.List) string {
	var parts []string
	for _, f := range list {
		parts = append(parts, fmt.Sprintf("%s %s %v", f.Kind, f.Severity, f.Subject.Names))
	}
	return strings.Join(parts, ", ")
}

func TestStatusIsJudgedByItsFindingsAndFields(t *testing.T) {
	for _, c := range []struct{ fields, want string }{
		{`"volumes":[{"name":"db","state":"healthy"}]`, ""},
		{`"volumes":[{"name":"db","state":"split-brain","reason":"one; two"}]`, "split-brain critical [db]"},
		{`"volumes":[{"name":"db","state":"healthy","findings":[{"kind":"archive-late","severity":"warning"}]}]`, "archive-late warning [db]"},
		{`"cluster_volumes":[{"name":"db","state":"suspended"}]`, "suspended error [db]"},
		{`"cluster_volumes":[{"name":"db","state":"healthy","findings":[{"kind":"note","severity":"hint"}]}]`, "note hint [db]"},
		{`"cluster_volumes":[{"name":"db","state":"degraded","findings":[{"kind":"some-hint","severity":"hint"}]}]`, "some-hint hint [db], degraded error [db]"},
		{`"servers":[{"server":"c","reason":"refused"}]`, "server-down notice [c]"},
		{`"servers":[{"server":"c","answers":true,"reason":"only an admin can see it"}]`, "server-trouble notice [c]"},
		{`"certificates":[{"state":"due"}]`, "certificate-due warning [a]"},
		{`"shares":[{"volume":"db","state":"unserved"}]`, "share-unserved error [db]"},
		{`"projects":[{"name":"p","quota":{"volumes":1},"use":{"volumes":2}}]`, "over-quota warning [p]"},
		{`"projects":[{"name":"p","archived":{"bound_bytes":1,"bytes":2}}]`, "over-quota warning [p]"},
		{`"archive_notes":[{"servers":["b","c"],"serious":true}]`, "archive-setting-unmet warning [b c]"},
		{`"missing_standbys":[{"name":"db"}]`, "standby-missing warning [db]"},
		{`"incomplete":"start b"`, "status-incomplete notice [lab]"},
	} {
		if got := brief(Of(statusOf(t, c.fields))); got != c.want {
			t.Errorf("%s: got %q, want %q", c.fields, got, c.want)
		}
	}
}

func TestOnlyItsOwnServersCountForANamedVolume(t *testing.T) {
	for server, want := range map[string]bool{"a": true, "b": true, "z": false} {
		s := statusOf(t, `"cluster_volumes":[{"name":"db","state":"healthy","roster":[{"server":"b"}]}],
			"archive_notes":[{"servers":["b"],"serious":true}],"servers":[{"server":"`+server+`","certificates":[{"state":"ended"}]}]`)
		if got := OfNamed(s); NeedsOperator(got) != want {
			t.Errorf("the certificate of %s has expired: got %s", server, brief(got))
		}
	}
}

func TestFilterDropsTheFindingsOfOtherVolumes(t *testing.T) {
	s := statusOf(t, `"servers":[{"server":"c"}],"missing_standbys":[{"name":"logs"}],
		"cluster_volumes":[{"name":"db","state":"degraded"},{"name":"web","state":"failed"}]`)
	s.Findings = Of(s)
	if got, want := brief(s.Select(client.Filter{Name: "db"}).Findings), "server-down notice [c], degraded error [db]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
