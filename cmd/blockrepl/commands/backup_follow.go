package commands

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/restorewatch"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip backup follow: it needs a second cluster; TestSites plays two
	register("backup", 80, backupFollowCommand)
}

func backupFollowCommand() *cli.Command {
	return &cli.Command{
		Name:      "follow",
		Usage:     "keep standbys of another cluster's volumes",
		UsageText: "blockrepl backup follow URL [PATTERN...] [--key FILE] [--copies N] [--stop] [options]",
		Description: `Gives each volume in the archive at URL a standby in this cluster, or each that a PATTERN
matches. The servers keep the standbys up to date, and add new volumes by themselves, until
you add --stop or activate all. They only read the archive. Clients can read a standby's
snapshots and clone them, but cannot write to it. "blockrepl status" shows the lag.

The cluster also takes over the other cluster's projects, revoked certificates and audit trail.
If other people use that cluster, add --volumes-only, because a revocation goes by the name.

Use this command also to fail back to the first site. A volume whose standby was activated
elsewhere becomes a standby of the activated volume, and a held snapshot keeps its old content.
Stop the volume's clients first.

Repeat the command to change the patterns, the key or the archive's address. Existing standbys
continue.

EXAMPLES:
   blockrepl backup follow s3://backups/lab --key /etc/blockrepl/archive.key
   blockrepl backup follow file:///mnt/backup/lab 'db-*' --copies 2 --dry-run
   blockrepl backup follow --stop
` + volumeExits,
		Flags: withTimeout(adminFlags(dryRunFlag(), disconnectFlag(), noMajorityFlag(), keyFlag(), volumesOnlyFlag(),
			&cli.IntFlag{Name: "copies", Usage: "new standbys get `N` copies", DefaultText: "as many as their sources"},
			&cli.BoolFlag{Name: "stop", Usage: "stop following URL, or every archive; the standbys stay as they are"},
		), time.Hour),
		Action: adminAction(anyArguments, backupFollow),
	}
}

func volumesOnlyFlag() cli.Flag {
	return &cli.BoolFlag{Name: "volumes-only", Usage: "leave out the archive's projects, revocations and audit trail"}
}

func backupFollow(c *cli.Context, a *client.Client) error {
	place, err := archiveOf(c)
	switch {
	case err != nil:
		return err
	case c.NArg() == 0 && !c.Bool("stop"):
		return term.Usagef("backup follow: want the URL of the other cluster's archive, such as file:///mnt/backup/lab")
	case c.IsSet("copies") && c.Int("copies") < 1:
		return term.Usagef("--copies %d: want at least 1", c.Int("copies"))
	}
	q := client.FollowRequest{URL: c.Args().First(), Patterns: c.Args().Tail(), Key: place.Key, Copies: c.Int("copies"),
		Stop: c.Bool("stop"), VolumesOnly: c.Bool("volumes-only"), Disconnect: c.Bool("disconnect"), NoMajority: c.Bool("no-majority"), DryRun: c.Bool("dry-run")}
	r, err := askOnce(c, a.Follow, q)
	if err != nil {
		return err
	}
	if err := output(c, r, func(w io.Writer) { printFollow(c, w, &r) }); err != nil {
		return err
	}
	failed := slices.DeleteFunc(r.Volumes, func(v client.FollowedVolume) bool { return v.Failure == "" })
	return refusedVolumes(c, len(failed), "followed", true) // even if volumes fail, the servers store the policy to follow the archive
}

func printFollow(c *cli.Context, w io.Writer, r *client.FollowReport) {
	archives := strings.Join(r.Archives, ", ")
	if c.Bool("stop") {
		fmt.Fprintf(w, "%s following %s; the standbys stay until you activate or remove them\n", would(c, "stopped", "would stop"), archives)
		return
	}
	fmt.Fprintln(w, would(c, "following", "would follow"), archives)
	t := term.NewTable(w)
	if len(r.Volumes) > 0 {
		t.Row("VOLUME", "SIZE", "SOURCE", "STANDBY")
	}
	for _, v := range r.Volumes {
		what := map[client.FollowAction]string{client.FollowCreates: would(c, "created", "would be created"),
			client.FollowConverts: would(c, "made from this cluster's volume", "would be made from this cluster's volume"), client.FollowKeeps: "exists"}[v.Action]
		if v.Outcome == client.OutcomeUnknown {
			what = "unknown"
		} else if v.Failure != "" {
			what = "none"
		}
		t.Row(v.Volume, units.Bytes(v.SizeBytes), fmt.Sprintf("%s (%.8s) of cluster %s", v.Source, v.SourceUUID, v.SourceCluster), what)
		switch {
		case v.Failure != "":
			t.Line("  ! " + v.Failure)
		case v.Snapshot != "":
			t.Line(fmt.Sprintf("  what the volume had %s the held snapshot %s@%s", would(c, "is", "would be"), v.Volume, v.Snapshot))
		case v.Misnamed == "" && v.Action == client.FollowCreates && v.Volume != v.Source:
			t.Line(fmt.Sprintf("  another volume is called %s; the standby takes that name when it is free", v.Source))
		}
		if v.Misnamed != "" {
			t.Line(fmt.Sprintf("  ! the standby cannot be activated as %s, because %s", v.Source, v.Misnamed))
		}
		for _, text := range v.Unmet {
			t.Line("  " + text)
		}
	}
	t.Flush()
	restorewatch.PrintSettings(w, w, r.Settings, c.Bool("dry-run"))
	warn(w, r.Warnings...)
	if !c.Bool("dry-run") {
		fmt.Fprintln(w, "the servers copy in the background; to see how far they are: "+finding.Run("status").Text)
	}
}
