package commands

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() { register("backup", 30, backupListCommand) }

func backupListCommand() *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "list the volumes and moments that can be restored",
		UsageText: "blockrepl backup list [VOLUME] [--archive URL] [options]",
		Description: `Lists the volumes of an archive: from when to when each can be restored, its label and named
snapshots, whether it was removed, which volume it continues, and its former names. With a VOLUME
the command also shows the options, every snapshot, and when the volume had each name. The server
that you ask reads the archive, with its own credentials.

EXAMPLES:
   blockrepl backup list
   blockrepl backup list vol0 --archive 's3://backups/lab?endpoint=https://10.0.0.9:9000'
` + backupExits,
		Flags: withTimeout(adminFlags(archiveFlags()...), 10*time.Minute),
		Action: queryAction(optionalVolume, func(ctx context.Context, c *cli.Context, a *client.Client) error {
			at, err := archiveOf(c)
			if err != nil {
				return err
			}
			list, err := a.Archives(ctx, at, c.Args().First())
			if err != nil {
				return err
			}
			return output(c, list, func(w io.Writer) { printArchives(w, &list, c.Args().Present()) })
		}),
	}
}

func printArchives(w io.Writer, list *client.ArchiveList, detailed bool) {
	if len(list.Volumes) == 0 && list.Damaged == "" {
		fmt.Fprintf(w, "%s has no volumes\n", list.Archive)
	}
	t := term.NewTable(w)
	at := client.FormatTime
	mixed := slices.ContainsFunc(list.Volumes, func(v client.ArchiveVolume) bool { return v.Cluster != list.Volumes[0].Cluster })
	for i := range list.Volumes {
		v := &list.Volumes[i]
		size := units.Bytes(v.SizeBytes)
		id := fmt.Sprintf("in %.8s", v.UUID)
		switch {
		case len(v.Spans) > 0:
		case v.Unwritten:
			t.Row(v.Volume, size, "never written", "", "", id)
		case len(v.Missing) > 0:
			t.Row(v.Volume, size, "not whole", "", "", id)
		default:
			t.Row(v.Volume, size, "no base yet (no full backup): nothing can be restored", "", "", id)
		}
		for _, s := range v.Spans {
			bases := term.Count(uint64(s.Bases), "base")
			if s.Bases == 0 {
				bases = "shared with its origin"
			}
			t.Row(v.Volume, size, at(s.First)+" to "+at(s.Last), fmt.Sprintf("numbers %d to %d", s.FirstNumber, s.LastNumber), bases, id)
		}
		if mixed {
			t.Line("  cluster: " + v.Cluster)
		}
		for _, line := range slices.Concat(archivedFacts(v, detailed), archivedTerms(v, detailed), archivedSnapshots(v, detailed)) {
			t.Line("  " + line)
		}
		for _, m := range v.Missing {
			t.Line("  ! missing: " + m)
		}
	}
	t.Flush()
	if list.Damaged != "" {
		fmt.Fprintln(w, "! "+list.Damaged)
	}
	if list.Tampering != "" {
		fmt.Fprintln(w, "! "+list.Tampering)
	}
}

// archivedFacts returns the lines that `backup list` prints about a volume's label, removal, origin and options.
func archivedFacts(v *client.ArchiveVolume, detailed bool) (lines []string) {
	add := func(shown bool, format string, args ...any) {
		if shown {
			lines = append(lines, fmt.Sprintf(format, args...))
		}
	}
	options := option.Values(v.Options).Only(option.Except(option.Label))
	add(v.Label != "", "label: %s", v.Label)
	add(!v.Removed.IsZero(), "removed: %s", client.FormatTime(v.Removed))
	add(options[option.Backup] == "no", "left out: the volume has backup=no, so later writes are not here")
	if o := v.Continues; o != nil {
		add(o.Successor, "continues: %.8s from record number %d, as its successor since %s (this volume was a standby of that volume, and was activated to take its place)", o.UUID, o.Number, client.FormatTime(o.Time))
		add(!o.Successor, "continues: %.8s from number %d, restored %s", o.UUID, o.Number, client.FormatTime(o.Time))
	}
	add(v.Unlisted && !v.Unwritten, "! the object store's lists lag, and do not show the volume's backups yet; try again later")
	add(v.ReplacedBy != "", "replaced by: %.8s", v.ReplacedBy)
	add(detailed && v.Described && options.Check() == nil, "options: %s", options.Changed())
	add(detailed && !v.Seen.IsZero(), "last seen: %s", client.FormatTime(v.Seen))
	add(detailed && !v.Described, "no description: the volume's options and snapshots are unknown")
	return lines
}

// namesListed is the most former names that `backup list` prints for a volume when it lists all volumes.
const namesListed = 6

// archivedTerms returns the lines that `backup list` prints about a volume's names over time. A term is a period in
// which the volume had one name.
func archivedTerms(v *client.ArchiveVolume, detailed bool) (lines []string) {
	var former []string
	for _, t := range v.Terms {
		line := fmt.Sprintf("called %s: %s", t.Name, t.How)
		if t.OriginUUID != "" {
			line += fmt.Sprintf(" from %.8s", t.OriginUUID)
		}
		if !t.From.IsZero() {
			line += " at " + client.FormatTime(t.From)
		}
		if !t.Until.IsZero() {
			line += ", until " + client.FormatTime(t.Until)
		}
		lines = append(lines, line)
		if t.Name != v.Volume && !slices.Contains(former, t.Name) {
			former = append(former, t.Name)
		}
	}
	switch {
	case detailed:
		return lines
	case former != nil:
		return []string{"former names: " + units.Some(former, namesListed)}
	}
	return nil
}

// snapshotsListed is the most snapshot names that a one-line summary prints for a volume.
const snapshotsListed = 6

func archivedSnapshots(v *client.ArchiveVolume, detailed bool) (lines []string) {
	var names, lacking []string
	for _, s := range slices.Backward(v.Snapshots) {
		names = append(names, s.Name)
		line := fmt.Sprintf("snapshot %s: %s, number %d", s.Name, client.FormatTime(s.Time), s.Number)
		if s.Held {
			line += ", held"
		} else if !s.Expires.IsZero() {
			line += ", until about " + client.FormatTime(s.Expires)
		}
		lines = append(lines, line)
		if s.Lacking {
			lacking = append(lacking, s.Name)
		}
	}
	if !detailed && names != nil {
		lines = []string{"snapshots: " + units.Some(names, snapshotsListed)}
	}
	if lacking != nil {
		lines = append(lines, "! snapshots that cannot be restored: "+units.Some(lacking, snapshotsListed))
	}
	return lines
}
