package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharetext"
	"github.com/urfave/cli/v2"
)

func init() { register("volume", 20, volumeListCommand) }

func volumeListCommand() *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "list the volumes, and the removed ones that can be undeleted",
		UsageText: "blockrepl volume list [--all] [--on ID] [--state STATE] [--name TEXT] [--admin ADDR] [--json]",
		Description: `Prints a line for each volume of the cluster: its size, the disk space that one copy uses without
snapshots, how it is doing, which server leads it, and where its copies are. Servers that
are in trouble stand above, marked with "!", then volumes that are not healthy. "blockrepl
status" shows more. A standby, a volume with a share, and a volume that another cluster has
taken over ("superseded"), are marked. Below are removed volumes that can be restored, and the
projects with their use and quota.

` + filterHelp + `

EXAMPLES:
   blockrepl volume list
   blockrepl volume list --on c --name 'db-*'
   blockrepl volume list --json | jq -r '.volumes[].name'

EXIT STATUS:
   0 done   1 an error   6 the server does not answer`,
		Flags:  adminFlags(filterFlags()...),
		Action: queryAction(noArguments, volumeList),
	}
}

func volumeList(ctx context.Context, c *cli.Context, a *client.Client) error {
	sel, err := selectionOf(c)
	if err != nil {
		return err
	}
	list, err := a.VolumesMatching(ctx, sel.filter.Name)
	if err != nil {
		return err
	}
	list = list.Select(sel.filter)
	var cluster client.ClusterStatus
	if !c.Bool("json") || sel.filter.Server != "" {
		cluster, _ = a.StatusOf(ctx, client.StatusQuery{AllServers: true}) // on error, print the list alone
	}
	if err := sel.checkServer(cluster.Servers); err != nil {
		return err
	}
	return output(c, list, func(w io.Writer) {
		printTroubles(w, cluster.Servers)
		if note := concern.OfIgnorance(&cluster).Reason(); note != "" {
			fmt.Fprintln(w, "! "+note)
		} else if len(list.Volumes) == 0 {
			fmt.Fprintln(w, sel.noVolumes("no volumes; to make one: "+finding.Run("volume create", "NAME", "SIZE").Text))
		}
		terminal := term.IsTerminal(w) // fold only on a terminal, because a script needs every line
		printVolumes(w, list.Volumes, terminal && sel.mayFold(len(list.Volumes)))
		if terminal && sel.mayFold(len(list.Removed)) {
			fmt.Fprintf(w, "%d removed volumes and former copies; --all lists them\n", len(list.Removed))
		} else {
			printRemoved(w, list.Removed)
		}
		if len(list.Projects) > 0 {
			fmt.Fprintln(w)
			printProjects(w, list.Projects, false)
		}
	})
}

// printTroubles lists servers with problems, which may explain those of the volumes.
func printTroubles(w io.Writer, servers []client.ServerStatus) {
	p := page{width: term.Width(w), colour: term.UseColour(w)}
	for i := range servers {
		s := &servers[i]
		if s.Reason == "" || s.Linked {
			continue
		}
		term.PrintLines(w, p.note("! ", "server "+s.Server+": "+s.Reason, serverColour(s)))
	}
}

func printVolumes(w io.Writer, list []client.VolumeLine, fold bool) {
	slices.SortStableFunc(list, func(a, b client.VolumeLine) int {
		return cmp.Or(cmp.Compare(volumeBadness(a.State), volumeBadness(b.State)), client.ByNumber(a.Name, b.Name))
	})
	t := term.NewTable(w)
	hasProjects := slices.ContainsFunc(list, func(v client.VolumeLine) bool { return v.Project != "" })
	hasShares := slices.ContainsFunc(list, func(v client.VolumeLine) bool { return v.Share != "" })
	var folded, foldedStandbys int
	for i := range list {
		if v := &list[i]; fold && v.State == client.StateHealthy && v.Standby != client.StandbySuperseded {
			folded++
			if v.Standby != "" {
				foldedStandbys++
			}
		} else {
			row := []string{v.Name, units.Bytes(v.SizeBytes), usedCell(v.UsedBytes), stateText(v.State, v.Standby), volumeMaster(v), volumePlaces(v)}
			if hasProjects {
				row = append(row, projectCell(v.Project))
			}
			if hasShares {
				row = append(row, shareCell(v.Share))
			}
			t.Row(append(row, v.Label)...)
		}
	}
	t.Flush()
	if folded > 0 {
		fmt.Fprintln(w, foldedLine(0, folded, client.StateHealthy))
	}
	if foldedStandbys > 0 {
		fmt.Fprintf(w, "standbys among them: %d\n", foldedStandbys)
	}
}

func printRemoved(w io.Writer, list []client.KeptVolume) {
	t := term.NewTable(w)
	for _, v := range list {
		if v.Copy {
			t.Row(v.Name, units.Bytes(v.SizeBytes), "former copy", "is deleted in "+term.Retention(v.KeptSeconds), projectCell(v.Project))
			continue
		}
		state := "removed"
		if !v.Removed.IsZero() {
			state += " " + client.FormatTime(v.Removed)
		}
		t.Row(v.Name, units.Bytes(v.SizeBytes), state, "can be restored for "+term.Retention(v.KeptSeconds), projectCell(v.Project))
	}
	t.Flush()
}

func usedCell(bytes *int64) string {
	if bytes == nil {
		return ""
	}
	return units.Bytes(*bytes) + " used"
}

func projectCell(project string) string {
	if project == "" {
		return ""
	}
	return "project " + project
}

func shareCell(kind client.ShareKind) string {
	if kind == "" {
		return ""
	}
	return sharetext.Kind(kind) + " share"
}

func volumeMaster(v *client.VolumeLine) string {
	if v.Master == "" {
		return "no master"
	}
	return "master " + v.Master
}

// volumePlaces returns the text that says where a volume is stored: the servers that are in sync, and then its other
// members.
func volumePlaces(v *client.VolumeLine) string {
	if v.State == client.StateUnreachable {
		return "last on " + strings.Join(v.Members, " ") + "; see: " + finding.Run("status", v.Name).Text
	}
	text := "in sync: " + term.OrNone(strings.Join(v.InSync, " "))
	others := slices.DeleteFunc(slices.Clone(v.Members), func(id string) bool { return slices.Contains(v.InSync, id) })
	if len(others) > 0 {
		text += "; also " + strings.Join(others, " ")
	}
	return text
}
