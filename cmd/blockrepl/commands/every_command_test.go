package commands

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/urfave/cli/v2"
)

// TestEveryCommandAnswersTruly types each line of every_command_lines_test.go in each scene, and checks these rules:
//
//   - A dry run changes nothing, ends as the command then does, and reports what the command then reports.
//   - --json does not change the exit status, and leaves nothing but JSON on standard output.
//   - A command that says it was refused has changed nothing.
//   - A command or a flag that is printed as advice is accepted as printed.
//   - Every answer of the API fits its description in OpenAPI.
//   - The web page says "needs you" exactly when `status` does not end with 0.
//
// The test fails if some command of the tree is never accepted, or never refused.
func TestEveryCommandAnswersTruly(t *testing.T) {
	var seen endings
	local := newExaminer(operator{Cluster: &servertest.Cluster{T: t}}, &seen)
	for line := range strings.Lines(localLines) { // outside a bubble, because some listen for signals
		local.examine(strings.TrimSpace(line))
	}
	var played atomic.Int64
	t.Cleanup(func() {
		if int(played.Load()) == len(scenes) { // -run and -short select some
			seen.check(t)
			seen.checkRoutes(t)
		}
	})
	for i, sc := range scenes {
		t.Run(sc.name, func(t *testing.T) {
			if testing.Short() && i > 1 {
				t.Skip("each scene takes some seconds")
			}
			t.Parallel()
			played.Add(1)
			sc.play(t, func(o operator) {
				x := newExaminer(o, &seen)
				o.FakeGateways()
				x.checkPage("the scene was arranged")
				x.askUntypedRoutes(untypedRequests)
				for line := range strings.Lines(clusterLines) {
					x.examine(strings.TrimSpace(line))
					x.askUntypedRoutes(untypedAfter[strings.TrimSpace(line)])
				}
			})
		})
	}
}

func TestEveryCommandHasALine(t *testing.T) {
	walk(tree(), nil, func(path []string, c *cli.Command) {
		name := strings.Join(path, " ")
		if len(c.Subcommands) == 0 && !regexp.MustCompile(`(?m)^`+name+`( |$)`).MatchString(clusterLines+localLines) {
			t.Errorf("%s has no line in clusterLines or localLines", name)
		}
	})
}

// check wants each command both accepted and refused.
func (seen *endings) check(t *testing.T) {
	walk(tree(), nil, func(path []string, c *cli.Command) {
		name := strings.Join(path, " ")
		_, excused := neverAccepted[name]
		switch {
		case len(c.Subcommands) > 0:
		case !seen.has(name, false):
			t.Errorf("%s was never refused: add a line to clusterLines or localLines", name)
		case seen.has(name, true) == excused:
			t.Errorf("%s: accepted is %t, and so is its entry in neverAccepted: add a line that succeeds, or remove the entry", name, excused)
		}
	})
}

// endings records which commands were accepted, and which refused.
type endings struct{ sync.Map }

type ending struct {
	command  string
	accepted bool
}

func (seen *endings) has(command string, accepted bool) bool {
	_, ok := seen.Load(ending{command, accepted})
	return ok
}

// examiner checks lines in one cluster.
type examiner struct {
	operator
	seen     *endings
	commands []*cli.Command
	dir      string
	tried    map[string]bool // advice that has been checked since the last change
	settled  string          // the state after the last wait in quiet
	accepted int             // commands that have changed something
}

func newExaminer(o operator, seen *endings) *examiner {
	x := &examiner{operator: o, seen: seen, commands: tree(), dir: o.T.TempDir(), tried: map[string]bool{}}
	if err := os.WriteFile(filepath.Join(x.dir, "disk.raw"), bytes.Repeat([]byte{0xeb, 0, 1, 2}, 1<<18), 0o600); err != nil {
		o.T.Fatal(err)
	}
	return x
}

// answer is how one line has ended.
type answer struct {
	line           string
	status         int
	stdout, stderr string
}

func (a answer) String() string {
	return fmt.Sprintf("`%s` ends with %d:\n%.500s\n%.700s", a.line, a.status, a.stdout, a.stderr)
}

// typed runs a line. The operator presses Ctrl-C if it takes too long.
func (x *examiner) typed(line string) answer {
	ctx, cancel := context.WithCancel(x.T.Context())
	defer cancel()
	patience := time.Minute
	if strings.Contains(line, "scrub") || strings.HasPrefix(line, "project join") { // they wait longer for a copy that lags, or for the store
		patience = 5 * time.Minute
	}
	defer time.AfterFunc(patience, cancel).Stop()
	var stdout, stderr bytes.Buffer
	words := strings.Fields(strings.NewReplacer("$TMP", x.dir, "$ARCHIVE", archivetest.Store{}.String(), "$QUARANTINE", x.quarantine(line)).Replace(line))
	status := Run(ctx, words, Env{Stdout: &stdout, Stderr: &stderr, Transport: func(client.Addr) http.RoundTripper { return x }})
	return answer{line, status, stdout.String(), stderr.String()}
}

// quarantine returns the name of a quarantine of db on server a, if the line needs one and there is one.
func (x *examiner) quarantine(line string) string {
	if strings.Contains(line, "$QUARANTINE") && x.Servers[0].Volume("db") != nil {
		if list, _ := x.Servers[0].Volume("db").Journal().Quarantines(); len(list) > 0 {
			return list[0].Name
		}
	}
	return "none"
}

func (x *examiner) RoundTrip(r *http.Request) (*http.Response, error) {
	if len(x.Servers) == 0 {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	resp, err := x.operator.RoundTrip(r)
	if gone := r.Context().Err(); gone != nil { // over a network, the answer would come too late
		return nil, gone
	}
	x.seen.checkAnswer(x.T, r, resp)
	return resp, err
}

// takes reports whether the command of a line has a flag.
func (x *examiner) takes(line, flag string) bool {
	c, _ := descend(x.commands, strings.Fields(line))
	return c != nil && slices.ContainsFunc(c.Flags, func(f cli.Flag) bool { return slices.Contains(f.Names(), flag) })
}

// both runs a line that changes nothing as text and as JSON. Without --json, both answers are the text.
func (x *examiner) both(line string) (text, data answer) {
	text = x.typed(line)
	x.checkAdvice(text)
	if !x.takes(line, "json") {
		return text, text
	}
	if strings.Contains(line, "--output") { // it would refuse to overwrite the file
		line += ".2"
	}
	data = x.typed(line + " --json")
	if data.status != text.status {
		x.T.Errorf("--json changes the exit status\n%v\n%v", text, data)
	}
	x.decode(data)
	return text, data
}

func (x *examiner) examine(line string) {
	if line == "" {
		return
	}
	_, path := descend(x.commands, strings.Fields(line))
	name := strings.Join(path, " ")
	if !x.takes(line, "dry-run") {
		got, _ := x.both(line)
		x.seen.Store(ending{name, got.status == 0}, true)
		return
	}
	before := x.quiet()
	plan, planData := x.both(line + " --dry-run")
	if after := x.state(); after != before {
		x.T.Errorf("a dry run has changed something\n%v\n%s", plan, newFacts(before, after))
	}
	// A command that succeeds runs only once, so the text and the JSON take turns.
	asJSON := plan.status == 0 && x.takes(line, "json") && (x.accepted+len(x.T.Name()))%3 > 0
	var real answer
	if asJSON {
		real = x.typed(line + " --json")
	} else {
		real = x.typed(line)
	}
	x.seen.Store(ending{name, real.status == 0}, true)
	if len(x.Servers) > 0 {
		time.Sleep(100 * time.Millisecond) // a server announces its own entry after it has answered
	}
	after := x.quiet()
	if after != before {
		x.accepted++
		clear(x.tried)
		defer x.checkPage("`" + line + "`")
	}
	switch {
	case real.status != plan.status:
		x.T.Errorf("a dry run ends otherwise than the command\n%v\n%v", plan, real)
	case asJSON:
		for _, field := range differences("", x.decode(planData), x.decode(real)) {
			if !slices.ContainsFunc(otherMeaning[name], func(path string) bool { return strings.HasPrefix(field, path) }) {
				x.T.Errorf("`%s`: the dry run and the command differ in %s", line, field)
			}
		}
	case real.status == 0 && after != before && real.stdout == plan.stdout:
		x.T.Errorf("a dry run prints that the command was carried out\n%v\n%s", plan, newFacts(before, after))
	case real.status != 0 && after == before && x.takes(line, "json"):
		if data := x.typed(line + " --json"); data.status != real.status {
			x.T.Errorf("--json changes the exit status\n%v\n%v", real, data)
		}
	}
	if (real.status == term.ExitRefused && !isPartial(real) || real.status == term.ExitUsage) && after != before {
		x.T.Errorf("a refused command has changed something\n%v\n%s", real, newFacts(before, after))
	}
	if !asJSON {
		x.checkAdvice(real)
	}
}

// isPartial reports whether a command has moved what it can, and cannot move the rest. It then ends with ExitRefused too.
func isPartial(a answer) bool {
	return strings.Contains(a.stdout+a.stderr, ": still on ")
}

// decode returns the last JSON value on standard output, or nil if that is empty.
func (x *examiner) decode(a answer) (value any) {
	for dec := json.NewDecoder(strings.NewReader(a.stdout)); dec.More(); {
		if err := dec.Decode(&value); err != nil {
			x.T.Errorf("standard output is not JSON: %v\n%v", err, a)
			break
		}
	}
	return value
}

// unforeseeable lists the fields of a report in which a dry run may differ from the command.
// They name what the command itself creates or numbers, or describe it in words.
var unforeseeable = []string{"dry_run", "uuid", "time", "seq", "number", "note"}

// otherMeaning lists the fields that mean something else in the plan of a command than in its report.
var otherMeaning = map[string][]string{
	"bench":          {".volume", ".servers", ".disks", ".links", ".loads", ".at_master"}, // each run has a scratch volume of its own
	"backup restore": {".size_bytes", ".direct"},                                          // a plan reads no records, so it has the least size
	"project create": {".id"},                                                             // it is random
	"share create":   {".serial", ".target", ".state", ".reason"},
	"share start":    {".state"},
	"share remove":   {".state", ".gateway", ".since", ".gateways"}, // a plan shows the share as it still is
	"server cordon":  {".leaving"},                                  // these three report the work that is left
	"server drain":   {".moves"},
	"server heal":    {".moves", ".silent"},
}

// differences returns the fields that a plan has, and in which the report of the command differs.
func differences(path string, plan, real any) (list []string) {
	planned, isObject := plan.(map[string]any)
	done, _ := real.(map[string]any)
	plannedList, isList := plan.([]any)
	doneList, _ := real.([]any)
	switch {
	case plan == nil || reflect.ValueOf(plan).IsZero() || isList && len(plannedList) == 0:
	case isObject:
		for _, key := range slices.Sorted(maps.Keys(planned)) {
			if !slices.Contains(unforeseeable, key) {
				list = append(list, differences(path+"."+key, planned[key], done[key])...)
			}
		}
	case isList && len(plannedList) == len(doneList):
		for _, list := range [][]any{plannedList, doneList} {
			slices.SortStableFunc(list, func(a, b any) int { // names count in any order
				first, _ := a.(string)
				second, _ := b.(string)
				return strings.Compare(first, second)
			})
		}
		for i := range plannedList {
			list = append(list, differences(fmt.Sprintf("%s[%d]", path, i), plannedList[i], doneList[i])...)
		}
	case !reflect.DeepEqual(plan, real):
		list = append(list, fmt.Sprintf("%s: %v and %v", path, plan, real))
	}
	return list
}

// state describes all that a command can change, one fact a line.
func (x *examiner) state() string {
	var facts []string
	for _, s := range x.Servers {
		if s == nil {
			continue
		}
		for e := range s.Directory().Metadata().All() {
			text, _ := json.Marshal(e) // the directory stores it so
			if bytes.HasPrefix(text, []byte(`{"project_revision":`)) {
				continue // a timer derives it from the list of projects, which is among the facts
			}
			if bytes.HasPrefix(text, []byte(`{"archive_use":`)) {
				continue // a timer counts the backups, up to two minutes after they have changed
			}
			facts = append(facts, fmt.Sprintf("%s lists %s", s.ID(), text))
		}
		for _, v := range s.Volumes() {
			st := v.State()
			facts = append(facts, fmt.Sprintf("%s has %s at %d with roster %d of %v", s.ID(), v.Name(), st.Committed, st.Accepted.Number, st.Accepted.Epoch))
		}
	}
	_ = filepath.WalkDir(x.dir, func(path string, _ fs.DirEntry, _ error) error { // the function never fails
		facts = append(facts, path)
		return nil
	})
	slices.Sort(facts)
	return strings.Join(facts, "\n")
}

// quiet waits until the servers have finished what earlier commands began, and returns the state.
func (x *examiner) quiet() string {
	now := x.state()
	for range 30 {
		if now == x.settled || len(x.Servers) == 0 {
			break
		}
		x.settled = now
		time.Sleep(3 * time.Second)
		now = x.state()
	}
	return now
}

// newFacts returns the facts that are new.
func newFacts(before, after string) string {
	facts := slices.DeleteFunc(strings.Split(after, "\n"), func(fact string) bool { return strings.Contains(before, fact) })
	return fmt.Sprintf("%.500s", strings.Join(facts, "\n"))
}

var (
	advisedCommand = regexp.MustCompile("blockrepl ([a-z][^;`\"()|\n]*?)(?:[;`\"()|\n]|[,:.] |  |$)")
	advisedFlags   = regexp.MustCompile(`\badd ((?:--[a-z-]+ ?)+)(?:[;,\n]|to |if |$)`)
	// Advice leaves these flags out on purpose: copied blindly, they could make a second master or corrupt data. So the
	// command asks for the flag, and says what it asserts.
	assertion   = regexp.MustCompile(`--old-master-dead|--accept-loss|--no-majority|--clients-stopped`)
	conditional = regexp.MustCompile(`start it and type|continues if this command ends`)
	capitalWord = regexp.MustCompile(`\b[A-Z]{2,}\b`)
)

// advisedIn returns the commands in one line of output.
func (x *examiner) advisedIn(text string) (lines []string) {
	for _, m := range advisedCommand.FindAllStringSubmatch(text, -1) {
		if c, _ := descend(x.commands, strings.Fields(m[1])); c != nil {
			lines = append(lines, strings.TrimSpace(m[1]))
		}
	}
	return lines
}

// checkAdvice tries the commands and flags that an answer advises, as dry runs. The first command of a line must be
// accepted. The later ones may depend on it, as the advice of a dry run depends on its command, so only their form is
// checked. TestAdviceLeadsOutOfTrouble follows such a sequence.
func (x *examiner) checkAdvice(from answer) {
	for text := range strings.Lines(from.stdout + from.stderr) {
		for i, line := range x.advisedIn(text) {
			c, path := descend(x.commands, strings.Fields(line))
			if x.tried[line] {
				continue
			}
			x.tried[line] = true
			for _, flag := range regexp.MustCompile(` --([a-z-]+)`).FindAllStringSubmatch(line, -1) {
				if flag[1] != "help" && !x.takes(line, flag[1]) {
					x.T.Errorf("the advice `%s` has an unknown flag\n%v", line, from)
				}
			}
			_, needsHost := neverAccepted[strings.Join(path, " ")]
			// A text may also speak about a command.
			mentioned := line == strings.Join(path, " ") && strings.Contains(c.UsageText, line+" VOLUME") || strings.Contains(text, line+"` brings")
			if needsHost || mentioned || capitalWord.MatchString(line) || len(c.Subcommands) > 0 || !x.takes(line, "admin") {
				continue
			}
			if x.takes(line, "dry-run") && !strings.Contains(line, "--dry-run") {
				line += " --dry-run"
			}
			got := x.typed(line)
			if m := assertion.FindString(got.stderr); m != "" && got.status == term.ExitRefused && (path[0] == "volume" || path[0] == "share") {
				got = x.typed(line + " " + m)
			}
			depends := i > 0 || conditional.MatchString(text) || from.status == 0 && strings.HasSuffix(from.line, "--dry-run")
			if got.status == term.ExitUsage || !depends && (got.status == term.ExitError || got.status == term.ExitRefused && !isPartial(got)) {
				x.T.Errorf("advice is not accepted as printed\n%v\n%v", from, got)
			}
		}
	}
	if m := advisedFlags.FindStringSubmatch(from.stderr); m != nil && strings.HasSuffix(from.line, "--dry-run") {
		if got := x.typed(from.line + " " + m[1]); got.status == term.ExitUsage || got.stderr == from.stderr {
			x.T.Errorf("the advised flag does not help\n%v\n%v", from, got)
		}
	}
}

// TestAdviceLeadsOutOfTrouble types each command that is printed after the loss of a majority.
func TestAdviceLeadsOutOfTrouble(t *testing.T) {
	sceneCalled("the majority is lost").play(t, func(o operator) {
		x := newExaminer(o, new(endings))
		restore := "backup restore --all"
		for range 3 { // the advice ends by asking to repeat the command
			got := x.typed(restore)
			if got.status == 0 {
				o.do("status", 0, "far")
				return
			}
			t.Log(got)
			if m := advisedFlags.FindStringSubmatch(got.stdout); m != nil {
				restore += " " + m[1]
			}
			for _, line := range x.advisedIn(got.stderr) {
				if strings.HasPrefix(line, "volume remove") {
					line += " --yes" // it asks on a terminal
				}
				o.do(line, 0, "")
			}
			x.quiet()
		}
		t.Error("the advice does not lead to a restore")
	})
}

func sceneCalled(name string) scene {
	return scenes[slices.IndexFunc(scenes, func(sc scene) bool { return sc.name == name })]
}

// TestNoCommandDeniesWhatItCannotKnow names volumes and snapshots that exist, at a server that cannot confirm them.
func TestNoCommandDeniesWhatItCannotKnow(t *testing.T) {
	denial := regexp.MustCompile(`(?:server \w|cluster \w+|volume \w+) has no (?:volume|snapshot)|no snapshots;|no volumes;`)
	for name, words := range map[string]*strings.Replacer{
		"a minority of two": strings.NewReplacer(" db", " far"),
		"cut off":           strings.NewReplacer(" db@one", " db@unseen", " db", " unseen"),
	} {
		t.Run(name, func(t *testing.T) {
			sceneCalled(name).play(t, func(o operator) {
				x := newExaminer(o, new(endings))
				for line := range strings.Lines(clusterLines) {
					line = strings.TrimSpace(line)
					// A journal, a promotion and a copy belong to the server that is asked, which does know its own.
					if !strings.Contains(line, " db") || regexp.MustCompile(`none|both|^journal|--copy|promote`).MatchString(line) {
						continue
					}
					if line = words.Replace(line); x.takes(line, "dry-run") {
						line += " --dry-run"
					}
					if got := x.typed(line); denial.MatchString(got.stdout+got.stderr) && !strings.Contains(got.stderr, "cannot know") && !strings.Contains(got.stderr, " has it") {
						t.Errorf("a denial: %v", got)
					}
				}
			})
		})
	}
}

func TestScheduledSnapshotIsListedAsOneThatGoes(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume set vol0 snapshots=hourly:1", 0, "")
		o.settle()
		name := strings.Fields(o.do("snapshot list vol0", 0, "kept until the schedule hourly:1 removes it"))[0]
		o.do("snapshot hold "+name, 0, "")
		o.do("volume show vol0", 0, "kept until it is removed, held")
		o.do("snapshot release "+name, 0, "the schedule hourly:1 removes the snapshot")
		o.do("volume set vol0 snapshots=off", 0, "")
		o.settle()
		o.do("snapshot list vol0", 0, "kept until it is removed")
	})
}
