package audit

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestFloodOfOneTeamPushesOutOnlyItsOwnEntries(t *testing.T) {
	inLab(t, "a b", func(l *lab) {
		run := func(project, command string) {
			e := entry(command, "")
			e.Sender = Scope{Limited: true, Projects: []string{project}}
			l.at("a").Begin(e)
			e.Outcome = client.OutcomeDone
			l.at("a").End(e)
		}
		l.run("a", "admin", client.OutcomeDone)
		for i := range 300 {
			if i%100 == 0 {
				run("shop", "shop")
			}
			run("ci", strings.Repeat("x", 20<<10))
		}
		l.stop("b")
		l.start("b")
		for _, server := range []string{"a", "b"} {
			trail := l.read(server, client.AuditQuery{})
			count := map[byte]int{}
			for _, e := range trail.Entries {
				count[e.Command[0]]++
			}
			if count['a'] != 1 || count['s'] != 3 || count['x'] == 0 || count['x'] > 103 || len(trail.Missing) != 1 {
				t.Errorf("server %s has %d entries of the admin, %d of shop and %d of ci, and warns %q", server, count['a'], count['s'], count['x'], trail.Missing)
			}
		}
	})
}

func TestTakeoverCountsForTheProjectOfItsVolume(t *testing.T) {
	for kind, want := range map[string]string{"client": "a1", "local": ""} {
		e := Entry{AuditEntry: client.AuditEntry{Actor: client.Actor{Kind: kind}, Volumes: []client.AuditVolume{{ProjectID: "a1"}}}}
		if got := (&line{entry: e.encode()}).team(); got != want {
			t.Errorf("%s: got %q, want %q", kind, got, want)
		}
	}
}
