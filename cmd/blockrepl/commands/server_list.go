package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() { register("server", 10, serverListCommand) }

func serverListCommand() *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "list the servers with their places, space and copies",
		UsageText: "blockrepl server list [--admin ADDR] [--json]",
		Description: `Prints a line for each server of the cluster. COPIES counts the volumes whose data it
holds, WITNESS those for which it only votes, and MASTERS those that it leads. A server
that seems empty but keeps removed volumes is named below. The space of the cluster
follows; "blockrepl disk list" has that of each disk.

EXAMPLES:
   blockrepl server list
   blockrepl server list --json | jq -r '.servers[] | .server + " " + .version'

EXIT STATUS:
   0 done   1 an error   6 the server does not answer`,
		Flags:  adminFlags(),
		Action: queryAction(noArguments, serverList),
	}
}

// serverLine is a row of `server list`.
type serverLine struct {
	client.ServerStatus
	Copies    int                 `json:"copies"`
	Witnesses int                 `json:"witnesses"`
	Keeps     []client.KeptVolume `json:"removed_volumes,omitempty"`
}

func serverList(ctx context.Context, c *cli.Context, a *client.Client) error {
	st, err := a.ClusterStatus(ctx, "")
	if err != nil {
		return err
	}
	list := countMembers(&st)
	volumes, _ := a.Volumes(ctx) // on error, print the servers alone
	for i := range list {
		list[i].Keeps = volumes.RemovedOn(list[i].Server)
	}
	return output(c, map[string]any{"servers": list, "capacity": st.Capacity}, func(w io.Writer) {
		printServers(w, list)
		printTroubles(w, st.Servers)
		if space := st.Capacity; space != nil {
			fmt.Fprintln(w, strings.Join(append(capacitySummary(space), warningTexts(space.Warnings, warningsShown)...), "\n"))
		}
	})
}

// countMembers returns a row for each server, with its numbers of copies and witnesses. It counts them in the volumes'
// rosters (membership lists), because those also name the servers that do not answer.
func countMembers(st *client.ClusterStatus) []serverLine {
	copies := map[string]int{}
	witnesses := map[string]int{}
	for i := range st.ClusterVolumes {
		for _, m := range st.ClusterVolumes[i].Roster {
			if m.Role == client.RoleWitness {
				witnesses[m.Server]++
			} else {
				copies[m.Server]++
			}
		}
	}
	list := make([]serverLine, len(st.Servers))
	for i, s := range st.Servers {
		list[i] = serverLine{ServerStatus: s, Copies: copies[s.Server], Witnesses: witnesses[s.Server]}
	}
	return list
}

func printServers(w io.Writer, list []serverLine) {
	t := term.NewTable(w)
	t.Row("SERVER", "STATE", "PLACE", "TAGS", "FREE", "COPIES", "WITNESS", "MASTERS", "VERSION", "SIZE", "USED", "PROMISED")
	for _, s := range list {
		var place []string
		for _, label := range slices.Sorted(maps.Keys(s.Place)) {
			place = append(place, label+"="+s.Place[label])
		}
		t.Row(append([]string{s.Server, serverState(&s.ServerStatus), cmp.Or(strings.Join(place, ","), "-"), cmp.Or(strings.Join(s.Tags, ","), "-"),
			freeText(&s.ServerStatus), strconv.Itoa(s.Copies), strconv.Itoa(s.Witnesses), strconv.Itoa(s.Leads), cmp.Or(s.Version, "-")},
			spaceCells(&s.ServerStatus)...)...)
	}
	t.Flush()
	for _, s := range list {
		if len(s.Keeps) > 0 && (s.Draining || s.Copies == 0) { // such a server would look empty, although it keeps removed volumes
			fmt.Fprintf(w, "%s keeps %s\n", s.Server, removedText(s.Keeps))
		}
	}
}
