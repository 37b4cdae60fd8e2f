package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/team"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip snapshot publish: it is a hold and a setting, whose kind the tests of package dirsync run through partitions
	register("snapshot", 52, snapshotPublishCommand)
	//fleet:skip snapshot unpublish: it changes the same setting as snapshot publish
	register("snapshot", 54, snapshotUnpublishCommand)
	//fleet:skip snapshot templates: no fleet publishes a snapshot
	register("snapshot", 56, snapshotTemplatesCommand)
}

func snapshotPublishCommand() *cli.Command {
	return &cli.Command{
		Name:      "publish",
		Usage:     "let the operators of other projects clone a snapshot",
		UsageText: "blockrepl snapshot publish VOLUME@NAME [--project PROJECT] [options]",
		Description: `Holds the snapshot, and makes it a template. Operators can clone it into their own projects, and
so read all its data. They cannot open VOLUME or its other snapshots. If you repeat the command,
its projects replace the earlier ones.

EXAMPLES:
   blockrepl snapshot publish debian@v12
   blockrepl snapshot publish windows@v11 --project shop --project blog
` + volumeExits,
		Flags: adminFlags(&cli.StringSliceFlag{Name: "project", Usage: "only to `PROJECT`; repeat for more (default: all)"}, dryRunFlag()),
		Action: snapshotAction(1, func(c *cli.Context, a *client.Client, volumes []string, name string) error {
			if len(volumes) > 1 {
				return term.Usagef("%s: a template is the snapshot of one volume; type one command for each of %s", commandName(c), someOf(volumes))
			}
			q := team.PublishRequest{Snapshot: name, Projects: parse.List(strings.Join(c.StringSlice("project"), ",")), DryRun: c.Bool("dry-run")}
			if c.IsSet("project") && len(q.Projects) == 0 { // a script's unset variable must not publish to everybody
				return term.Usagef("snapshot publish: --project is empty; name a project, or leave the flag out")
			}
			return command(c, team.Publish.Via(a), volumes[0], q, func(w io.Writer, r *team.Template) {
				fmt.Fprintf(w, would(c, "%s@%s is held, and published to %s\n", "%s@%s would be held, and published to %s\n"), r.Volume, r.Snapshot, audienceOf(*r))
			})
		}),
	}
}

func snapshotUnpublishCommand() *cli.Command {
	return &cli.Command{
		Name:      "unpublish",
		Usage:     "withdraw a published snapshot",
		UsageText: "blockrepl snapshot unpublish VOLUME@NAME [options]",
		Description: `Other projects can no longer clone the snapshot. Their clones stay, and running clones finish.
The snapshot stays held until you release it.

EXAMPLES:
   blockrepl snapshot unpublish debian@v12
` + volumeExits,
		Flags: adminFlags(dryRunFlag()),
		Action: snapshotAction(1, func(c *cli.Context, a *client.Client, volumes []string, name string) error {
			if len(volumes) > 1 {
				return term.Usagef("%s: a template is the snapshot of one volume; type one command for each of %s", commandName(c), someOf(volumes))
			}
			return command(c, team.Unpublish.Via(a), volumes[0], team.UnpublishRequest{Snapshot: name, DryRun: c.Bool("dry-run")}, func(w io.Writer, r *team.Template) {
				fmt.Fprintf(w, would(c, "%s@%s is withdrawn, and stays held\n", "%s@%s would be withdrawn, and stay held\n"), r.Volume, r.Snapshot)
			})
		}),
	}
}

func snapshotTemplatesCommand() *cli.Command {
	return &cli.Command{
		Name:      "templates",
		Usage:     "list the published snapshots",
		UsageText: "blockrepl snapshot templates [--json]",
		Description: `Lists the snapshots that an admin has published to your projects. "blockrepl volume clone" makes
a volume from one of them.

EXAMPLES:
   blockrepl snapshot templates

EXIT STATUS:
   0 done   1 an error   2 wrong usage   6 the server does not answer`,
		Flags:  adminFlags(),
		Action: queryAction(noArguments, listTemplates),
	}
}

func listTemplates(ctx context.Context, c *cli.Context, a *client.Client) error {
	list, err := team.ListTemplates.Via(a)(ctx, "", operation.None{})
	if err != nil {
		return err
	}
	return output(c, list, func(w io.Writer) {
		defer warn(w, list.Incomplete)
		if len(list.Templates) == 0 {
			fmt.Fprintln(w, "no templates")
			return
		}
		t := term.NewTable(w)
		t.Row("TEMPLATE", "SIZE", "TAKEN", "FOR")
		for _, m := range list.Templates {
			t.Row(m.Volume+"@"+m.Snapshot, units.Bytes(m.SizeBytes), client.FormatTime(m.Time), audienceOf(m))
		}
		t.Flush()
	})
}

func audienceOf(m team.Template) string {
	if m.AllProjects {
		return "all projects"
	}
	return cmp.Or(strings.Join(m.Projects, ", "), "no existing project")
}
