package bubble

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
)

// meetings counts how often each command ran during each fault, in each manner, and with each outcome.
type meetings struct {
	mu     sync.Mutex
	counts map[[2]string]int // by command and column; the command "" counts the faults themselves
}

func newMeetings() *meetings { return &meetings{counts: map[[2]string]int{}} }

func (m *meetings) struck(fault string) { m.typed("", []string{fault}, "") }

func (m *meetings) typed(command string, faults []string, o outcome) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, column := range append(faults, string(o)) {
		m.counts[[2]string{command, column}]++
	}
}

// String returns the table, and the number of pairs that have not met.
func (m *meetings) String() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	var commands, faults []string
	for _, name := range slices.Sorted(maps.Keys(kinds)) {
		if kinds[name].command != nil {
			commands = append(commands, name)
		} else if kinds[name].fault != nil {
			faults = append(faults, name)
		}
	}
	columns := slices.Concat([]string{string(done), string(refused), string(unknown), beside, interrupted, repeated}, faults)
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 1, ' ', tabwriter.AlignRight)
	fmt.Fprintf(w, "\t%s\t\n", strings.Join(columns, "\t"))
	gaps := 0
	for _, command := range slices.Concat([]string{""}, commands, []string{"advice"}) {
		fmt.Fprintf(w, "%s\t", command)
		for _, column := range columns {
			n := m.counts[[2]string{command, column}]
			fmt.Fprintf(w, "%d\t", n)
			if n == 0 && slices.Contains(commands, command) && slices.Contains(faults, column) {
				gaps++
			}
		}
		fmt.Fprintln(w)
	}
	w.Flush()
	fmt.Fprintf(&b, "%d of %d pairs of a command and a fault have not met\n", gaps, len(commands)*len(faults))
	return b.String()
}
