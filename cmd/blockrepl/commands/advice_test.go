package commands

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/journal/record"
)

// checkAdvisedNames wants a step to name a command and flags that exist, in today's spelling.
func checkAdvisedNames(t *testing.T, where string, step client.AdviceStep) {
	t.Helper()
	c, path := descend(newApp(io.Discard, io.Discard).Commands, append(strings.Fields(step.Operation), step.Arguments...))
	if c == nil || c.Hidden || len(c.Subcommands) > 0 || strings.Join(path, " ") != step.Operation {
		t.Errorf("%s: %v: there is no operation %q", where, step, step.Operation)
		return
	}
	for _, word := range step.Arguments {
		name, isFlag := strings.CutPrefix(word, "--")
		computed := strings.HasSuffix(name, "-x")
		if name, _, _ = strings.Cut(name, "="); isFlag && !computed && name != "help" && !hasFlag(c.Flags, name) {
			t.Errorf("%s: %v: there is no flag --%s", where, step, name)
		}
	}
}

// checkAdvisedLine also has the command parse its flags and count its arguments. Two conflicting targets stop it right
// after that, before it contacts anything. A command that has no target cannot be stopped so, and is not run.
func checkAdvisedLine(t *testing.T, where string, step client.AdviceStep) {
	t.Helper()
	checkAdvisedNames(t, where, step)
	if c, _ := descend(tree(), strings.Fields(step.Operation)); c == nil || !hasFlag(c.Flags, "admin") {
		return
	}
	line := slices.Concat(strings.Fields(step.Operation), step.Arguments, []string{"--admin", "unix:/nonexistent", "--host", "127.0.0.1:1"})
	if _, _, errs := runHere(t, line...); !strings.Contains(errs, "--admin and --host: name one server") {
		t.Errorf("%s: %v is not accepted: %s", where, step, errs)
	}
}

func TestAdviceInTheSourceParses(t *testing.T) {
	built, quoted := adviceInSource(t)
	if len(built) < 20 || len(quoted) < 50 {
		t.Errorf("found %d built and %d quoted pieces of advice, want more: does the test still read them?", len(built), len(quoted))
	}
	for where, steps := range built {
		checkAdvisedLine(t, where, steps[0])
	}
	for where, steps := range quoted {
		for _, step := range steps {
			checkAdvisedNames(t, where, step)
		}
	}
}

func TestAdviceOfTheStateMachineParses(t *testing.T) {
	others := []record.ServerID{record.MustServerID("b"), record.MustServerID("c")}
	say := explain.Speaker{Volume: "db", Self: record.MustServerID("a"), Passes: func(record.ServerID) bool { return true }}
	for _, a := range []health.Advice{{Do: health.DoStatus}, {Do: health.DoReach}, {Do: health.DoPromote}, {Do: health.DoForget}, {Do: health.DoTakeBack},
		{Do: health.DoResolve}, {Do: health.DoAddMember}, {Do: health.DoInit, Flags: []string{"--zero"}}, {Do: health.DoInit, Flags: []string{"--as-is"}}} {
		a.Servers = others
		for _, a.At = range [][]record.ServerID{nil, others} {
			next := say.Next([]health.Advice{a})
			if len(next.Steps) != 1 || !strings.Contains(next.Text, next.Steps[0].String()) {
				t.Fatalf("%s: got %+v, want one step, as printed", a.Do, next)
			}
			checkAdvisedLine(t, string(a.Do), next.Steps[0])
		}
	}
}

func TestAdviceForLostServersParsesAndNamesItsFact(t *testing.T) {
	all := []client.MemberStatus{{Server: "a", Role: client.RoleCopy, Votes: true}, {Server: "b", Role: client.RoleCopy, Votes: true}, {Server: "c", Role: client.RoleCopy, Votes: true}}
	for what, v := range map[string]client.ClusterVolume{
		"member exclude":    {Master: "a", InSync: []string{"a", "b"}, Roster: all},
		"--old-master-dead": {InSync: []string{"a", "b"}, Roster: all, OnDegraded: "majority"},
		"--accept-loss":     {InSync: []string{"b"}, Roster: all},
		"volume remove":     {InSync: []string{"b"}, Roster: all[1:]},
	} {
		v.Name = "db"
		next := overview.IfGone(&client.ClusterStatus{ClusterVolumes: []client.ClusterVolume{v},
			Servers: []client.ServerStatus{{Server: "a", Answers: true}, {Server: "b"}, {Server: "c"}}}, "c")
		if !strings.Contains(fmt.Sprint(next.Steps), what) {
			t.Errorf("got %v, want %s", next.Steps, what)
		}
		for _, step := range next.Steps {
			checkAdvisedLine(t, what, step)
			if step.If != "b, c are gone for good" || !strings.Contains(next.Text, step.If) {
				t.Errorf("%v asserts %q in %q", step, step.If, next.Text)
			}
		}
	}
}
