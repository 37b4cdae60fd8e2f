package commands

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip project join: it needs a second cluster; TestJoinGivesATeamTheBackupsOfItsOtherID types it
	register("project", 45, projectJoinCommand)
}

func projectJoinCommand() *cli.Command {
	return &cli.Command{
		Name:      "join",
		Usage:     "make a project one with its namesake of another cluster",
		UsageText: "blockrepl project join PROJECT [--project-id ID] [--undo] [options]",
		Description: `A project that was created separately at two sites, or again after a disaster, has two ids. Its
team then does not see the backups and the audit entries that have the other id. This command
finds the other id in the cluster's own archive and in those that it follows, and adds that id
to PROJECT. From then on a standby site also follows the project's patterns and quota.

Make sure that both projects belong to the same team, because that team gets the backups of both.

EXAMPLES:
   blockrepl project join shop --dry-run
   blockrepl project join shop --archive s3://backups/lab --key /etc/blockrepl/archive.key
   blockrepl project join shop --undo
` + volumeExits,
		Flags: withTimeout(adminFlags(archiveFlags(
			&cli.StringFlag{Name: "project-id", Usage: "the other `ID`, if the project has another name there, or several namesakes"},
			&cli.BoolFlag{Name: "undo", Usage: "take the further ids away again, or only that of --project-id"},
			noMajorityFlag(), dryRunFlag())...), 10*time.Minute),
		Action: projectAction(projectJoin),
	}
}

func projectJoin(c *cli.Context, a *client.Client, name string) error {
	place, err := archiveOf(c)
	if err != nil {
		return err
	}
	q := client.JoinProjectRequest{ArchivePlace: place, ID: c.String("project-id"), Undo: c.Bool("undo"), NoMajority: c.Bool("no-majority"), DryRun: c.Bool("dry-run")}
	return command(c, a.JoinProject, name, q, func(w io.Writer, r *client.JoinProjectReport) {
		switch ids := strings.Join(r.IDs, ", "); {
		case q.Undo:
			fmt.Fprintf(w, "project %s %s the id %s\n", name, would(c, "no longer has", "would no longer have"), ids)
		case ids == "":
			fmt.Fprintf(w, "project %s has the other cluster's id already\n", name)
		default:
			fmt.Fprintf(w, "project %s %s the id %s too, with its backups and audit entries\n", name, would(c, "has", "would have"), ids)
		}
		if r.FoundIn != "" {
			fmt.Fprintln(w, "the id comes from "+r.FoundIn)
		}
	})
}
