package bubble

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"text/tabwriter"
)

// meetings counts how often each command ran during each fault, in each manner, and with each outcome.
type meetings struct {
	mu     sync.Mutex
	counts map[[2]string]int // by command and column; the command "" counts the faults themselves
	worked map[string]bool   // the commands of the program, such as "volume create", that have succeeded
	tally  tally
}

func newMeetings() *meetings {
	return &meetings{counts: map[[2]string]int{}, worked: map[string]bool{}, tally: tally{hits: map[string]int{}, cover: map[string]map[string]int{}}}
}

// watch is one attempt of a command. The trial's mutex guards it.
type watch struct {
	command string
	arrives bool // at a server; otherwise it meets nothing
	ended   bool
	faults  []string // that it has met
}

// meet counts each kind of fault once for an attempt.
func (m *meetings) meet(w *watch, fault string) {
	if w.arrives && !slices.Contains(w.faults, fault) {
		w.faults = append(w.faults, fault)
		m.count(w.command, fault)
	}
}

func (m *meetings) struck(fault string) { m.count("", fault) }

func (m *meetings) count(command string, columns ...string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, column := range columns {
		m.counts[[2]string{command, column}]++
	}
}

func (m *meetings) ran(path string, o outcome) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.worked[path] = m.worked[path] || o == done
}

// gaps returns the commands that can meet a fault, and have not.
func (m *meetings) gaps(fault string) []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.DeleteFunc(commandKinds(), func(command string) bool {
		_, can := setupFor(command, fault)
		return !can || m.counts[[2]string{command, fault}] > 0
	})
}

// String returns the table, and the number of pairs that have not met.
func (m *meetings) String() string {
	commands, faults, gaps := commandKinds(), faultKinds(), 0
	for _, fault := range faults {
		gaps += len(m.gaps(fault))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	columns := slices.Concat([]string{string(done), string(refused), string(unknown), beside, interrupted, repeated, dry, overriding}, faults)
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 1, ' ', tabwriter.AlignRight)
	fmt.Fprintf(w, "\t%s\t\n", strings.Join(columns, "\t"))
	for _, command := range slices.Concat([]string{""}, commands, []string{"advice"}) {
		fmt.Fprintf(w, "%s\t", command)
		for _, column := range columns {
			cell := fmt.Sprint(m.counts[[2]string{command, column}])
			if _, can := setupFor(command, column); !can {
				cell = "-"
			}
			fmt.Fprintf(w, "%s\t", cell)
		}
		fmt.Fprintln(w)
	}
	w.Flush()
	fmt.Fprintf(&b, "%d of %d pairs of a command and a fault have not met, apart from those that cannot (-)\n", gaps, len(commands)*len(faults))
	return b.String()
}

// Bug: a command did not count if the fault ended it at once. Rot waits for the commands, so it meets none that has begun.
func TestCommandMeetsTheFaultsThatStrikeWhileItRuns(t *testing.T) {
	p, err := parsePlan(`cluster seed=1 servers=3 delay=20ms
create with=3
calm
set how=beside
rot after=1us at=slave with=flip
calm
resize how=beside
blackout after=1us`)
	if err != nil {
		t.Fatal(err)
	}
	met := newMeetings()
	playWatched(t, p, met)
	for pair, want := range map[[2]string]int{{"", "rot"}: 1, {"set", "rot"}: 0, {"set", "blackout"}: 0, {"resize", "blackout"}: 1} {
		if got := met.counts[pair]; got != want {
			t.Errorf("%q is counted %d times, want %d", pair, got, want)
		}
	}
}
