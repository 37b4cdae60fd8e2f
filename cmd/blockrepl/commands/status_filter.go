package commands

import (
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/urfave/cli/v2"
)

// Comes from: the options of status and volume list. Does: selects volumes, and folds long runs of rows that
// say the same. Goes to: their tables.

const (
	// rowsUnfolded is the most volumes that a table always prints in full. A longer table may be folded into summary
	// lines.
	rowsUnfolded = 20
	// rowsPerProblem is how many rows a folded table prints for a group of volumes with the same problem.
	rowsPerProblem = 3
	// smallCluster is the most servers that `status` always lists in full. The volumes of such a cluster are folded
	// into summary lines only on a terminal, because existing scripts read the output.
	smallCluster = replica.MembersMax
)

const filterHelp = `On a terminal, long lists are folded. So is the status of more than seven servers. --all
prints every line. --on, --state and --name select volumes, also for --json.`

func filterFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "all", Usage: "fold nothing"},
		&cli.StringFlag{Name: "on", Usage: "only volumes of which server `ID` is a member"},
		&cli.StringFlag{Name: "state", Usage: "only volumes in `STATE`, such as degraded; unhealthy means any but healthy"},
		&cli.StringFlag{Name: "name", Usage: "only volumes whose name or label contains `TEXT` or matches it, as in 'db-*'"},
	}
}

// selection is the part of a cluster that the operator asked to see.
type selection struct {
	filter client.Filter
	all    bool
}

func selectionOf(c *cli.Context) (selection, error) {
	s := selection{client.Filter{Server: c.String("on"), State: c.String("state"), Name: c.String("name")}, c.Bool("all")}
	if err := s.filter.Check(); err != nil {
		return s, term.Usagef("--%v", err)
	}
	return s, nil
}

func (s selection) filters() bool { return s.filter != client.Filter{} }

// checkServer rejects a misspelt --on, which would otherwise look like a server without volumes.
func (s selection) checkServer(servers []client.ServerStatus) error {
	id := s.filter.Server
	if id == "" || servers == nil || slices.ContainsFunc(servers, func(v client.ServerStatus) bool { return v.Server == id }) {
		return nil
	}
	return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("the cluster has no server %q", id), Next: "blockrepl server list"}
}

// mayFold reports whether a table of volumes may be shortened to summary lines: it is long enough, and neither --all
// nor a filter is given.
func (s selection) mayFold(volumes int) bool { return !s.all && !s.filters() && volumes > rowsUnfolded }

// foldsVolumes reports whether `status` shortens its table of volumes to summary lines. width is 0 unless the output
// goes to a terminal.
func (s selection) foldsVolumes(volumes, servers, width int) bool {
	return s.mayFold(volumes) && (width > 0 || servers > smallCluster)
}

// noVolumes returns the text to print in place of an empty table of volumes: "no volume matches" if a filter is set,
// and else otherwise.
func (s selection) noVolumes(otherwise string) string {
	if s.filters() {
		return "no volume matches"
	}
	return otherwise
}

// foldedLine returns the summary line that replaces the omitted rows of a group of volumes in the same state.
func foldedLine(shown, total int, state client.VolumeState) string {
	if shown == 0 {
		return term.Count(uint64(total), string(state)+" volume") + "; --all lists them"
	}
	return fmt.Sprintf("and %d more; --state %s lists them", total-shown, state)
}
