package status

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A rollback that gets no further kept all clients out, and status called the volume healthy.
func TestStuckRollbackGivesAdvice(t *testing.T) {
	for _, c := range []struct {
		lost volume.RollbackStall
		next string
	}{
		{volume.RollbackStall{Silent: []string{"a"}, Undo: "before-1"}, "start a, or repair the network to it: then the rollback continues by itself; if that server is gone for good, bring back what the volume held before: blockrepl snapshot rollback vol0@before-1"},
		{volume.RollbackStall{Undo: "before-1"}, "bring back what the volume held before: blockrepl snapshot rollback vol0@before-1"},
		{volume.RollbackStall{Others: true}, "go back to another snapshot: blockrepl snapshot list vol0"},
		{volume.RollbackStall{Silent: []string{"a", "c"}}, "start a or c, or repair the network to it: then the rollback continues by itself"},
	} {
		st := client.VolumeStatus{Name: "vol0", Master: "b"}
		found := diagnose(&st, &volume.Local{GoesBack: true, RollbackStall: &c.lost}, &replica.Status{State: health.Healthy}, explain.Speaker{Volume: "vol0", Self: record.MustServerID("b")})
		if st.State != client.StateSuspended || found.Next().Text != c.next {
			t.Errorf("%+v: %s, next %q, want %q", c.lost, st.State, found.Next().Text, c.next)
		}
	}
}

// Local problems are shown on every server. The text must name the server elsewhere, and say "this server"
// locally.
func TestProblemsNameTheirServerWhenShownRemotely(t *testing.T) {
	self := record.MustServerID("zeta")
	unseen := &replica.Status{State: health.Diverged, Reasons: []health.Reason{{Why: health.WhyNotBelieved, Text: "content"}}}
	becoming := &replica.Status{State: health.Suspended, Reasons: []health.Reason{{Why: health.WhyBecoming}, {Why: health.WhyAwaitsDisk}}}
	for _, c := range []struct {
		name   string
		here   volume.Local
		status *replica.Status
	}{
		{"journal full", volume.Local{JournalFull: true, DataDir: "/srv"}, nil},
		{"image full", volume.Local{ImageFull: true, Image: "/srv/vol0"}, nil},
		{"no space to go back", volume.Local{ImageFull: true, GoesBack: true, DataDir: "/srv"}, becoming},
		{"image late", volume.Local{Late: "mount its disk", Retry: 5 * time.Second}, nil},
		{"image unseen", volume.Local{Unseen: "content", Image: "/srv/vol0"}, unseen},
		{"image hangs", volume.Local{Hangs: time.Minute}, nil},
		{"reads fail", volume.Local{Unreadable: volume.Unreadable{Reads: 1, Last: "EIO"}}, nil},
		{"finding", volume.Local{Verify: &client.VerifyFinding{Source: "b", Different: []client.DifferentExtent{{Length: 1}}}}, nil},
	} {
		if c.status == nil {
			c.status = &replica.Status{State: health.Healthy}
		}
		say := explain.Speaker{Volume: "vol0", Self: self}
		st := client.VolumeStatus{Name: "vol0", Master: "zeta", InSync: []string{"zeta", "b"}}
		home := diagnose(&st, &c.here, c.status, say)
		say.Away = true
		away := diagnose(&st, &c.here, c.status, say)
		if strings.Contains(home.Reason(), "zeta") || len(home.Local()) != 1 || away.Local().Reason() != away.Reason() {
			t.Errorf("%s: it says %q at home, and %q elsewhere", c.name, home.Reason(), away.Local().Reason())
		}
		if text := away.Reason() + "; " + away.Next().Text; !strings.Contains(away.Reason(), "zeta") || regexp.MustCompile(`\b(this server|here)\b|\{`).MatchString(text) {
			t.Errorf("%s: elsewhere it says %q", c.name, text)
		}
	}
}

// Bug: after a mount of the only image, the advice was to restore files.
func TestLostBlocksAdviseToAcceptTheImageUnlessACopyIsAway(t *testing.T) {
	here := volume.Local{Scrub: &client.ScrubStatus{LostBytes: 4096, Lost: []client.DifferentExtent{{Length: 4096}}}}
	for other, accept := range map[string]bool{client.RoleWitness: true, client.RoleCopy: false} {
		st := client.VolumeStatus{Name: "vol0", Master: "a", InSync: []string{"a"}, Roster: []client.MemberStatus{{Server: "a", Role: client.RoleCopy}, {Server: "b", Role: other}}}
		found := diagnose(&st, &here, &replica.Status{State: health.Healthy}, explain.Speaker{Volume: "vol0", Self: record.MustServerID("a")})
		if strings.Contains(found.Next().Text, "blockrepl volume scrub vol0 --accept a;") != accept {
			t.Errorf("b is an absent %s: %s", other, found.Next().Text)
		}
	}
}
