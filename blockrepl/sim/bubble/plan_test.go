package bubble

import (
	"flag"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

// A plan is all that a fleet does: its cluster, and a list of actions. It is drawn from a seed, or read from a script:
//
//	cluster seed=7 servers=5 drives=2 limit=2 delay=2ms
//	create with=3
//	calm
//	isolate at=master for=8s
//	rollback after=20ms at=victim how=interrupted n=17
//
// An action that does not fit the state of the cluster is skipped, so any part of a plan is a plan.
type plan struct {
	setup
	actions []action
}

// setup describes the cluster.
type setup struct {
	seed    uint64
	servers int           // that hold volumes
	doors   int           // further servers, which hold none
	drives  int           // of each server; 0: its images lie in the data directory
	limit   int           // of the moves in the cluster
	delay   time.Duration // of the network, at most
	archive bool
	setting bool // the archive comes from the cluster's setting, and not from the servers' tables
	balance bool // the masters are spread automatically
	files   bool // the servers use real files
	large   bool // volumes take several chunks of a copy
	certs   bool // the servers have certificates, although their links stay plain
	teams   bool // there are projects with quotas, whose operators type some of the commands
	mib     int  // the size of a new volume; 0: the least. Clients verify only its beginning
	lone    bool // there is one volume and no snapshot, so a journal can hang; see fleet.mayHang

	fast bool // a further drive of each server has the logs of its first drive

	congested bool // the links seem to be the limit, so that records take detours, and large ones are compressed harder

	moreNames bool // volumes may also get spareNames
	grouped   bool // the first volumes form a named group; see order_group_test.go

	writers   bool // several clients share one volume, and the actions are mishaps; see schedule_test.go
	snapshots bool // of that volume are taken throughout
	dense     bool // most of its writes do not compress, and its old contents are reflinked
	twice     bool // its first client is started a second time, again and again
}

// action is a fault, a command or a wait.
type action struct {
	do     string        // a key of kinds
	after  time.Duration // since the previous action
	at     string        // a server's name or part; see trial.server
	volume int           // an index into the trial's volumes, modulo their number; -1 is the newest
	with   string        // one of the kind's variants
	how    string        // one of manners, for a command; inMove or inLogMove, for some faults
	as     string        // asOwner or asRival, for a command; "": the admin types it
	lasts  time.Duration // of a fault, 0: until the next calm; of a command, until Ctrl-C
	n      int           // decides all further choices
}

// The manners in which a command is typed. Without one, the next action waits for the command's end.
const (
	beside      = "beside"      // the next action begins meanwhile
	interrupted = "interrupted" // by Ctrl-C
	repeated    = "repeated"    // at once, whatever its outcome was
	dry         = "dry"         // with --dry-run
	overriding  = "overriding"  // with flags such as --no-majority
)

var manners = []string{"", "", "", "", "", interrupted, interrupted, repeated, repeated, dry, overriding}

// kind is one sort of action. All but mishap have one of the three functions.
type kind struct {
	fault    func(*trial, *scene) (undo func()) // nil: it was skipped
	command  func(*trial, *scene) *order        // likewise
	wait     func(*trial, *scene)
	variants []string
	needs    func(*setup) bool // nil: any cluster will do
	judged   bool              // the oracle of healing knows this fault
}

// kinds is filled in init, because its functions refer to it.
var kinds = map[string]kind{}

func (s *setup) fields() *flag.FlagSet {
	f := flag.NewFlagSet("cluster", flag.ContinueOnError)
	f.Uint64Var(&s.seed, "seed", 0, "")
	f.IntVar(&s.servers, "servers", 0, "")
	f.IntVar(&s.doors, "doors", 0, "")
	f.IntVar(&s.drives, "drives", 0, "")
	f.IntVar(&s.limit, "limit", 0, "")
	f.DurationVar(&s.delay, "delay", 0, "")
	f.BoolVar(&s.archive, "archive", false, "")
	f.BoolVar(&s.setting, "setting", false, "")
	f.BoolVar(&s.balance, "balance", false, "")
	f.BoolVar(&s.files, "files", false, "")
	f.BoolVar(&s.large, "large", false, "")
	f.BoolVar(&s.certs, "certs", false, "")
	f.BoolVar(&s.teams, "teams", false, "")
	f.IntVar(&s.mib, "mib", 0, "")
	f.BoolVar(&s.lone, "lone", false, "")
	f.BoolVar(&s.fast, "fast", false, "")
	f.BoolVar(&s.congested, "congested", false, "")
	f.BoolVar(&s.moreNames, "more-names", false, "")
	f.BoolVar(&s.grouped, "grouped", false, "")
	f.BoolVar(&s.twice, "twice", false, "")
	f.BoolVar(&s.writers, "writers", false, "")
	f.BoolVar(&s.dense, "dense", false, "")
	f.BoolVar(&s.snapshots, "snapshots", false, "")
	return f
}

func (a *action) fields() *flag.FlagSet {
	f := flag.NewFlagSet("action", flag.ContinueOnError)
	f.DurationVar(&a.after, "after", 0, "")
	f.StringVar(&a.at, "at", "", "")
	f.IntVar(&a.volume, "volume", 0, "")
	f.StringVar(&a.with, "with", "", "")
	f.StringVar(&a.how, "how", "", "")
	f.StringVar(&a.as, "as", "", "")
	f.DurationVar(&a.lasts, "for", 0, "")
	f.IntVar(&a.n, "n", 0, "")
	return f
}

// spell returns a line of a script, without the fields that are zero.
func spell(word string, f *flag.FlagSet) string {
	f.VisitAll(func(field *flag.Flag) {
		if value := field.Value.String(); value != field.DefValue {
			word += " " + field.Name + "=" + value
		}
	})
	return word
}

func (a action) String() string {
	var shown action
	f := shown.fields() // this clears them
	shown = a
	return spell(a.do, f)
}

func (p *plan) String() string {
	var shown setup
	f := shown.fields()
	shown = p.setup
	lines := []string{spell("cluster", f)}
	for _, a := range p.actions {
		lines = append(lines, a.String())
	}
	return strings.Join(lines, "\n") + "\n"
}

// parsePlan reads a script. A # begins a comment.
func parsePlan(script string) (*plan, error) {
	p := &plan{}
	for i, line := range strings.Split(script, "\n") {
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		if err := p.add(words[0], words[1:]); err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
	}
	if p.servers == 0 {
		return nil, fmt.Errorf("the script has no line `cluster servers=N`")
	}
	return p, nil
}

func (p *plan) add(word string, fields []string) error {
	if word == "cluster" {
		return setFields(p.setup.fields(), fields)
	}
	if _, ok := kinds[word]; !ok {
		return fmt.Errorf("there is no action %q", word)
	}
	a := action{do: word}
	if err := setFields(a.fields(), fields); err != nil {
		return err
	}
	if name := strings.ReplaceAll(a.with, "-", " "); p.writers && word != "wait" && (word != "mishap" || name != stranded && !slices.Contains(allFaults, name)) {
		return fmt.Errorf("a cluster with writers=true has no action %q", a)
	}
	p.actions = append(p.actions, a)
	return nil
}

func setFields(f *flag.FlagSet, fields []string) error {
	f.SetOutput(io.Discard)
	for _, field := range fields {
		name, value, _ := strings.Cut(field, "=")
		if err := f.Set(name, value); err != nil {
			return fmt.Errorf("%s: %w", field, err)
		}
	}
	return nil
}

func TestPlanSurvivesItsScript(t *testing.T) {
	for _, pr := range profiles {
		want := pr.draw(seedOf())
		if got, err := parsePlan(want.String()); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v, %v; want %v", pr.name, got, err, want)
		}
	}
	for _, script := range []string{"", "cluster servers=3\ndance", "cluster servers=3\ncrash for=long", "cluster servers=3 colour=red",
		"cluster servers=3 writers=true\ncrash", "cluster servers=3 writers=true\nmishap with=dance"} {
		if _, err := parsePlan(script); err == nil {
			t.Errorf("%q is accepted", script)
		}
	}
}
