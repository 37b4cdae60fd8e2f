package commands

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
	"github.com/urfave/cli/v2"
)

const projectHelp = `A project is a set of volume names with a quota, for one team. A volume belongs to the project
whose patterns match its name. The patterns of two projects never overlap.

EXAMPLES:
   blockrepl project create shop --volumes 'shop-*' --quota 2TiB
   blockrepl project list
   blockrepl project set shop --quota 3TiB
` + volumeExits

const quotaHelp = `A quota refuses the commands that would exceed it, and never a write. It counts each volume's
size once, whatever its copies and its data. Removed volumes and the automatic snapshots of a
history do not count. A volume without iops or bandwidth of its own gets the project's ceiling.
The value "off" lifts a limit.

--max-retained bounds the disk space of snapshots, history and removed volumes on each server.
Its "default" is twice --quota. Beyond it, snapshots make the servers refuse new snapshots and
volumes, and a server that lacks space deletes the oldest history and removed volumes.

--max-archived bounds the project's backups, including those of removed volumes. Beyond it, the
project's new writes are not backed up. By default there is no such bound.`

func init() {
	register("project", 10, projectCreateCommand)
	register("project", 40, projectSetCommand)
	register("project", 50, projectRemoveCommand)
}

func projectCreateCommand() *cli.Command {
	return &cli.Command{
		Name:      "create",
		Usage:     "create a project",
		UsageText: "blockrepl project create PROJECT --volumes PATTERNS [--quota SIZE] [options]",
		Description: `In a pattern, * stands for any characters and ? for one. The volumes whose names match belong to
PROJECT at once, and must fit into its quota.

` + quotaHelp + `

Removed volumes and backups belong to a project by its id, not by its name. To give them back to
a team after you have removed its project, pass the old id with --project-id.
"blockrepl backup list --json" shows it as project_id. After the loss of the cluster, and at a
standby site, you need not create the projects, because they come from the archive.

EXAMPLES:
   blockrepl project create shop --volumes 'shop-*' --quota 2TiB
   blockrepl project create ci --volumes 'ci-*,runner?' --max-volumes 50 --max-iops 2k
` + volumeExits,
		Flags: adminFlags(append(projectFlags(),
			&cli.StringFlag{Name: "project-id", Usage: "take the `ID` of an earlier project, and so its removed volumes and backups"})...),
		Action: projectAction(projectCreate),
	}
}

func projectSetCommand() *cli.Command {
	return &cli.Command{
		Name:      "set",
		Usage:     "change the patterns or the quota of a project",
		UsageText: "blockrepl project set PROJECT [--volumes PATTERNS] [--quota SIZE] [options]",
		Description: `Changes what is given, and leaves the rest. --volumes replaces all patterns. The volumes that it
brings in must fit into the quota. Those that it leaves out belong to no project afterwards.

` + quotaHelp + `

You may set a quota below the project's use. The project then keeps what it has and cannot grow,
and "blockrepl status" says so.

EXAMPLES:
   blockrepl project set shop --quota 3TiB --max-snapshots 500
   blockrepl project set shop --volumes 'shop-*,cart-*' --dry-run
   blockrepl project set shop --max-iops off
` + volumeExits,
		Flags:  adminFlags(append(projectFlags(), keepSharesFlag(), acceptLossFlag("history or removed volumes"))...),
		Action: projectAction(projectSet),
	}
}

func projectRemoveCommand() *cli.Command {
	return &cli.Command{
		Name:      "remove",
		Usage:     "remove a project, but none of its volumes",
		UsageText: "blockrepl project remove PROJECT [--keep-volumes]",
		Description: `Refused while PROJECT has volumes, unless you add --keep-volumes. Its volumes, removed volumes
and backups then belong to no project, so only admins can use them.

The project's certificates and limited doors do not open a later project of the same name, unless
that has the same --project-id. A [[nbd_tls.client]] table does, so remove the name there.

EXAMPLES:
   blockrepl project remove shop
` + volumeExits,
		Flags:  adminFlags(&cli.BoolFlag{Name: "keep-volumes", Usage: "continue although the project has volumes; they stay"}, keepSharesFlag(), noMajorityFlag(), dryRunFlag()),
		Action: projectAction(projectRemove),
	}
}

func keepSharesFlag() cli.Flag {
	return &cli.BoolFlag{Name: "keep-shares", Usage: "let a share leave its project; its clients keep access"}
}

func projectFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "volumes", Usage: "the names of the project's volumes, as `PATTERNS` with commas between them"},
		&cli.StringFlag{Name: "quota", Usage: "the sizes of all its volumes add up to at most `SIZE`"},
		&cli.StringFlag{Name: "max-volumes", Usage: "it has at most `N` volumes"},
		&cli.StringFlag{Name: "max-snapshots", Usage: "all its volumes together have at most `N` snapshots"},
		&cli.StringFlag{Name: "max-retained", Usage: "snapshots, history and removed volumes take at most `SIZE`"},
		&cli.StringFlag{Name: "max-archived", Usage: "its backups are paused while they take more than `SIZE`"},
		&cli.StringFlag{Name: "max-iops", Usage: "each of its volumes gets at most `N` requests a second"},
		&cli.StringFlag{Name: "max-bandwidth", Usage: "each of its volumes gets at most `SIZE` a second"},
		noMajorityFlag(), dryRunFlag(),
	}
}

// projectRequest returns the request that the flags of project create or project set ask for.
func projectRequest(c *cli.Context) (q client.ProjectRequest, err error) {
	q = client.ProjectRequest{ID: c.String("project-id"), KeepShares: c.Bool("keep-shares"), NoMajority: c.Bool("no-majority"), DryRun: c.Bool("dry-run")}
	usage := func(flag string, err error) error {
		return term.Usagef("project %s: --%s: %w", c.Command.Name, flag, err)
	}
	if c.IsSet("volumes") {
		if q.Patterns, err = access.ParsePatterns(strings.Join(c.StringSlice("volumes"), ",")); err != nil {
			return q, usage("volumes", err)
		}
	}
	count := func(text string) (int64, error) { return strconv.ParseInt(text, 10, 64) }
	for _, limit := range []struct {
		flag, example string
		parse         func(string) (int64, error)
		into          **int64
	}{{"quota", "2TiB", units.ParseSize, &q.SizeBytes}, {"max-retained", "4TiB", units.ParseSize, &q.RetainedBytes},
		{"max-archived", "8TiB", units.ParseSize, &q.ArchivedBytes},
		{"max-volumes", "50", count, &q.Volumes}, {"max-snapshots", "500", count, &q.Snapshots}} {
		switch text := c.String(limit.flag); {
		case !c.IsSet(limit.flag):
		case limit.flag == "max-retained" && text == "default":
			*limit.into = new(int64(client.DefaultRetained))
		case parse.MeansNoLimit(text):
			*limit.into = new(int64)
		default:
			n, err := limit.parse(text)
			if err != nil || n <= 0 { // 0 could mean "none" as well as "no limit"
				return q, usage(limit.flag, fmt.Errorf("%q: want more than 0, such as %s, or off", text, limit.example))
			}
			if _, err := count(strings.TrimSpace(text)); err == nil && (limit.flag == "quota" || limit.flag == "max-retained" || limit.flag == "max-archived") && n < units.VolumeMin {
				return q, usage(limit.flag, fmt.Errorf("%q needs a unit, as in %dGiB", text, n))
			}
			*limit.into = &n
		}
	}
	ceilings := new(option.Input)
	for _, name := range []string{option.IOPS, option.Bandwidth} {
		if !c.IsSet("max-" + name) {
			continue
		}
		if err := ceilings.Add(name, c.String("max-"+name)); err != nil {
			return q, usage("max-"+name, err)
		}
	}
	warn(c.App.ErrWriter, ceilings.Warnings...)
	set := ceilings.Values.Set()
	q.IOPS = set.IOPS
	q.BandwidthBytes = set.BandwidthBytes
	return q, nil
}

// projectAction is adminAction for a command whose only argument is the name of a project.
func projectAction(do func(c *cli.Context, a *client.Client, name string) error) cli.ActionFunc {
	return adminAction(exactly("PROJECT"), func(c *cli.Context, a *client.Client) error {
		name := c.Args().First()
		if !client.ValidName(name) {
			return term.Usagef("project %s: name %q: 1 to 64 letters, digits, dots, dashes and underscores are allowed", c.Command.Name, name)
		}
		return do(c, a, name)
	})
}

func projectCreate(c *cli.Context, a *client.Client, name string) error {
	q, err := projectRequest(c)
	if err != nil {
		return err
	}
	if q.Patterns == nil {
		return term.Usagef("project create: name its volumes, as in: blockrepl project create %s --volumes '%[1]s-*'", name)
	}
	return command(c, a.CreateProject, name, q, func(w io.Writer, r *client.ProjectReport) {
		printProjectChange(c, w, r, would(c, "is created", "would be created"))
	})
}

func projectSet(c *cli.Context, a *client.Client, name string) error {
	q, err := projectRequest(c)
	if err != nil {
		return err
	}
	if q.Patterns == nil && q.SizeBytes == nil && q.Volumes == nil && q.Snapshots == nil && q.IOPS == nil && q.BandwidthBytes == nil && q.RetainedBytes == nil && q.ArchivedBytes == nil {
		return term.Usagef("project set: give what is to change, as in: %v", finding.Run("project set", name, "--quota", "2TiB"))
	}
	return acceptingLoss(c, name, func(accept bool) error {
		q.AcceptLoss = accept
		return command(c, a.SetProject, name, q, func(w io.Writer, r *client.ProjectReport) {
			printProjectChange(c, w, r, would(c, "is changed", "would be changed"))
		})
	})
}

func printProjectChange(c *cli.Context, w io.Writer, r *client.ProjectReport, verb string) {
	fmt.Fprintf(w, "project %s %s, for the volumes %s: %s\n", r.Name, verb, strings.Join(r.Patterns, ","), useText(&r.Project))
	if kept := r.Retained; kept.BoundBytes > 0 && kept.Bytes() > kept.BoundBytes {
		warn(w, fmt.Sprintf("it retains %s, so a server whose disk gets short deletes the project's oldest history and removed volumes", concern.BesideBound(kept)))
	} else if c.IsSet("max-retained") {
		fmt.Fprintf(w, "it retains %s\n", retainedText(kept))
	}
	if c.IsSet("max-archived") {
		fmt.Fprintf(w, "its backups take %s\n", archivedText(r.Archived))
	}
	if len(r.Entered) > 0 {
		fmt.Fprintf(w, "%s it: %s\n", would(c, "these volumes have entered", "these volumes would enter"), someOf(r.Entered))
	}
	if len(r.Left) > 0 {
		fmt.Fprintf(w, "%s it, and belong to no project: %s\n", would(c, "these volumes have left", "these volumes would leave"), someOf(r.Left))
	}
	warn(w, concern.OfProject(&r.Project).Reason())
}

func projectRemove(c *cli.Context, a *client.Client, name string) error {
	q := client.RemoveProjectRequest{KeepVolumes: c.Bool("keep-volumes"), KeepShares: c.Bool("keep-shares"), NoMajority: c.Bool("no-majority"), DryRun: c.Bool("dry-run")}
	return command(c, a.DeleteProject, name, q, func(w io.Writer, r *client.ProjectReport) {
		fmt.Fprintf(w, "project %s %s removed; its id is %s\n", r.Name, would(c, "is", "would be"), r.ID)
		if len(r.Left) > 0 {
			fmt.Fprintf(w, "these volumes stay, and belong to no project: %s\n", someOf(r.Left))
		}
		fmt.Fprintf(w, "note: its certificates and limited doors open a later project %s only if that has the same id; "+
			"a [[nbd_tls.client]] table that names %[1]s opens any project of that name\n", r.Name)
	})
}
