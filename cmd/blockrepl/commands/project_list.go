package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
	"github.com/urfave/cli/v2"
)

func init() {
	register("project", 20, projectListCommand)
	register("project", 30, projectShowCommand)
}

func projectListCommand() *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "list the projects, with their use beside their quota",
		UsageText: "blockrepl project list [--json]",
		Description: `The use includes what running commands have been granted. A certificate that is limited to
projects shows only those.

EXAMPLES:
   blockrepl project list
   blockrepl project list --json | jq -r '.projects[].name'

EXIT STATUS:
   0 done   1 an error   2 wrong usage   6 the server does not answer`,
		Flags:  adminFlags(),
		Action: queryAction(noArguments, projectList),
	}
}

func projectShowCommand() *cli.Command {
	return &cli.Command{
		Name:      "show",
		Usage:     "show a project, and what each of its volumes uses",
		UsageText: "blockrepl project show PROJECT [--json]",
		Description: `Prints the patterns, the id and the quota of PROJECT, and the volumes that count against the
quota. An unfinished clone, import or restore counts as its volume NAME.partial.

EXAMPLES:
   blockrepl project show shop

EXIT STATUS:
   0 shown   1 an error, or no such project   2 wrong usage   6 the server does not answer`,
		Flags:  adminFlags(),
		Action: projectAction(projectShow),
	}
}

func projectList(ctx context.Context, c *cli.Context, a *client.Client) error {
	list, err := a.Projects(ctx)
	if err != nil {
		return err
	}
	return output(c, list, func(w io.Writer) {
		if len(list.Projects) == 0 {
			fmt.Fprintln(w, "no projects; to make one: "+finding.Run("project create", "NAME", "--volumes", "PATTERNS").Text)
		}
		printProjects(w, list.Projects, true)
		warn(w, list.Incomplete)
	})
}

func projectShow(c *cli.Context, a *client.Client, name string) error {
	p, err := askOnce(c, a.Project, name)
	if err != nil {
		return err
	}
	return output(c, p, func(w io.Writer) {
		t := term.NewTable(w)
		t.Row("project", p.Name)
		t.Row("id", p.ID)
		if len(p.JoinedIDs) > 0 {
			t.Row("joined ids", strings.Join(p.JoinedIDs, ","))
		}
		t.Row("patterns", strings.Join(p.Patterns, ","))
		for _, q := range p.Quota.Beside(p.Use) {
			t.Row(q.Quota, concern.BesideQuota(q))
		}
		t.Row("retained", retainedText(p.Retained))
		t.Row("archived", archivedText(p.Archived))
		t.Row("ceilings", ceilingsText(&p.Project))
		t.Flush()
		if len(p.Volumes) > 0 {
			fmt.Fprintln(w)
			t.Row("VOLUME", "SIZE", "SNAPSHOTS")
		}
		for _, v := range p.Volumes {
			t.Row(v.Name, units.Bytes(v.SizeBytes), strconv.FormatInt(v.Snapshots, 10))
		}
		t.Flush()
		warn(w, concern.OfProject(&p.Project).Reason(), p.Incomplete)
	})
}

// printProjects prints the table of projects, or nothing if there are none.
func printProjects(w io.Writer, list []client.Project, withRetained bool) {
	if len(list) == 0 {
		return
	}
	t := term.NewTable(w)
	head := []string{"PROJECT", "PATTERNS", "SIZE", "VOLUMES", "SNAPSHOTS", "CEILINGS"}
	if withRetained {
		head = append(head, "RETAINED")
	}
	t.Row(head...)
	for _, p := range list {
		row := []string{p.Name, strings.Join(p.Patterns, ",")}
		for _, q := range p.Quota.Beside(p.Use) {
			row = append(row, concern.BesideQuota(q))
		}
		t.Row(append(row, ceilingsText(&p), concern.BesideBound(p.Retained))[:len(head)]...)
	}
	t.Flush()
	for _, p := range list {
		warn(w, concern.OfProject(&p).Reason())
	}
}

// retainedText returns a project's retained data beside its bound, and what that data consists of.
func retainedText(r client.ProjectRetained) string {
	text := concern.BesideBound(r)
	if r.Server != "" {
		text += fmt.Sprintf(" on server %s: snapshots %s, history %s, removed volumes %s",
			r.Server, units.Bytes(r.SnapshotBytes), units.Bytes(r.HistoryBytes), units.Bytes(r.RemovedBytes))
	}
	return text
}

func archivedText(a client.ProjectArchived) string {
	text := concern.BesideQuota(client.QuotaUse{Quota: client.QuotaSize, Used: a.Bytes, Limit: a.BoundBytes})
	if a.RemovedBytes > 0 {
		text += ", including " + units.Bytes(a.RemovedBytes) + " for removed volumes"
	}
	return text
}

func ceilingsText(p *client.Project) string {
	return cmp.Or(units.Limits(p.Quota.IOPS, p.Quota.BandwidthBytes), "none")
}

// useText returns a project's use in one line, such as "size 1 GiB of 2 TiB, volumes 3, snapshots 0".
func useText(p *client.Project) string {
	var parts []string
	for _, q := range p.Quota.Beside(p.Use) {
		parts = append(parts, q.Quota+" "+concern.BesideQuota(q))
	}
	if ceilings := units.Limits(p.Quota.IOPS, p.Quota.BandwidthBytes); ceilings != "" {
		return strings.Join(parts, ", ") + "; each volume gets at most " + ceilings
	}
	return strings.Join(parts, ", ")
}

// projectFact returns the line of `volume show` about the project of that name, or "" for no project.
func projectFact(name string, list []client.Project) string {
	if i := slices.IndexFunc(list, func(p client.Project) bool { return p.Name == name }); i >= 0 {
		return name + ": " + useText(&list[i])
	}
	return name
}
