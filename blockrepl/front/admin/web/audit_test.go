package web

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestAuditTrailStaysTextAndOffTheMetricsAddress(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		entry := client.AuditEntry{Time: time.Now(), Actor: client.Actor{Kind: "certificate", Role: "operator", Name: "eve", For: evil},
			Command: "volume remove", Volumes: []client.AuditVolume{{Name: "db\u202e" + evil}}, Outcome: client.OutcomeRefused, Error: "type blockrepl volume remove db"}
		asked := ""
		o.api = func(r *http.Request) any {
			asked = r.URL.RawQuery
			return client.AuditTrail{Entries: slices.Repeat([]client.AuditEntry{entry}, auditRowsMax), Missing: []string{"server c is away"}}
		}
		wantPage(t, get(o.pages, "/?audit"), 403)
		wantPage(t, get(o.pages, "/"), 200, "!?audit", "!admin ann")
		wantPage(t, o.send("GET", "", ""), 200, "?audit", "caused by admin ann")
		wantPage(t, o.send("GET", "?audit&volume=db&actor=", ""), 200, "operator eve", "&lt;img", "!<img", "!\u202e", `!class="copy"`, "server c is away", "until=2000-01-01")
		if asked != "last=200&volume=db" {
			t.Errorf("asked for %q", asked)
		}
		wantPage(t, o.send("GET", "?audit&until=x", ""), 400, `name="until" value="x"`, "want a time")
		wantPage(t, o.send("GET", "?audit&since=1999-02-30", ""), 400)
		wantPage(t, o.send("GET", "?audit&since=1h&zone=Nowhere", ""), 400, "time zone")
		wantPage(t, o.send("GET", "?audit&since=1999-12-01&until=1999-12-01&zone=Asia/Tokyo", ""), 200, "since=1999-12-01T00%3A00%3A00%2B09%3A00")
		wantPage(t, o.send("GET", "?audit&since=1h&until=2h", ""), 400)
		wantPage(t, o.send("GET", "?audit&since=1999-12-01+09:00&until=36h", ""), 200, `name="until" value="36h"`, "since=1999-12-01T09")
		if !strings.Contains(asked, "since=1999-12-01T09") || !strings.Contains(asked, "until=1999-12-30T12") {
			t.Errorf("asked for %q", asked)
		}
	})
}
