package commands

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() { register("", 90, jobsCommand) }

func jobsCommand() *cli.Command {
	return &cli.Command{
		Name:      "jobs",
		Usage:     "show what the servers are doing, or waiting to do",
		UsageText: "blockrepl jobs [VOLUME] [--all] [--admin ADDR] [--json]",
		Description: `Prints a line for each job of each server: resyncs, moves, scrubs, drains, clones, restores,
fetches of snapshots, backups. A job is running, queued behind others of its kind, or waiting
for its next try. OBSTACLE says why it is stalled, or why its last try failed.

Housekeeping is listed only while it fails or hangs, or with --all. A server that does not
answer is named below the table. --server ID lists the jobs of one server.

EXAMPLES:
   blockrepl jobs
   blockrepl jobs vol0
   blockrepl jobs --json | jq '.jobs[] | select(.obstacle)'

EXIT STATUS:
   0 done   1 an error, or no such volume   2 wrong usage   6 the server does not answer`,
		Flags:  adminFlags(&cli.BoolFlag{Name: "all", Usage: "also list the housekeeping that works"}),
		Action: adminAction(optionalVolume, listJobs),
	}
}

func listJobs(c *cli.Context, a *client.Client) error {
	list, err := askOnce(c, a.Jobs, c.Bool("all"))
	if err == nil && c.Args().Present() {
		list.Jobs = slices.DeleteFunc(list.Jobs, func(j client.Job) bool { return j.Volume != c.Args().First() })
		if len(list.Jobs) == 0 { // check only now that the volume exists, because a clone's job precedes its volume
			_, err = askStatus(c.Context, c, a, false)
		}
	}
	if err != nil {
		return err
	}
	return output(c, list, func(w io.Writer) { printJobs(w, list) })
}

func printJobs(w io.Writer, list client.JobList) {
	t := term.NewTable(w)
	if len(list.Jobs) == 0 {
		t.Line("no jobs")
	} else {
		t.Row("SERVER", "KIND", "VOLUME", "STATE", "PROGRESS", "LEFT", "NEXT TRY", "OBSTACLE")
	}
	for _, j := range list.Jobs {
		progress := secondsText(j.RunningSeconds)
		if j.TotalBytes > 0 {
			progress = fmt.Sprintf("%d %% of %s", int(100*float64(j.DoneBytes)/float64(j.TotalBytes)), units.Bytes(j.TotalBytes))
		}
		t.Row(j.Server, strings.TrimSpace(j.Kind+" "+j.Detail), cmp.Or(j.Volume, "-"), string(j.State), progress, secondsText(j.LeftSeconds),
			secondsText(j.NextTrySeconds), cmp.Or(strings.ReplaceAll(j.Obstacle, "\n", "; "), "-"))
	}
	t.Flush()
	for _, server := range slices.Sorted(maps.Keys(list.Unlisted)) {
		fmt.Fprintf(w, "the jobs of server %s are missing: %s\n", server, list.Unlisted[server])
	}
}

// secondsText rounds up to whole seconds, and returns "-" for 0.
func secondsText(seconds float64) string {
	if seconds <= 0 {
		return "-"
	}
	return term.HumanDuration((time.Duration(seconds*float64(time.Second)) + time.Second - 1).Truncate(time.Second))
}
