package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip backup prune: it needs no cluster; TestArchiveHistories runs its archive.Pruner beside the servers
	register("backup", 110, backupPruneCommand)
}

func backupPruneCommand() *cli.Command {
	return &cli.Command{
		Name:      "prune",
		Usage:     "delete expired backups, with keys that the servers do not have",
		UsageText: "blockrepl backup prune [VOLUME …] --archive URL --keep TIME [options]\n   blockrepl backup prune VOLUME --remove --archive URL [--yes] [options]",
		Description: `Deletes the expired backups of all volumes, or of those with the given names or ids. It also
deletes the locks and heartbeats that servers with add-only keys leave behind. The command needs
no cluster, and reads the credentials and the key on this host. Run it daily on a host that the
servers cannot reach, and give the servers the setting prune=elsewhere.
See docs/backup/thieves.md.

Every moment of the last --keep stays restorable, and so does every named snapshot. The command
trusts only objects that the store has held unchanged for --keep, whatever their names say. So a
removed snapshot goes --keep after the first run that misses it. The command deletes no backup
of a volume if the backups that would stay are damaged. It spares what readers have pinned, and
what other volumes depend on. It waits while a server stores a base (full backup) of the volume.

The backups of a removed volume expire only with --keep-removed. --remove deletes them at once,
and for good. On a terminal it asks for the volume's name; elsewhere it needs --yes.

EXAMPLES:
   blockrepl backup prune --archive 's3://backups/lab?credentials=prune.ini' --keep 30d --dry-run
   blockrepl backup prune vol1 --remove --archive s3://backups/lab --key archive.key

EXIT STATUS:
   0 done   1 an error, or a volume stayed locked   2 wrong usage
   3 refused, the message says why   4 a volume was not pruned, because its backups are damaged`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "archive", Usage: "the archive at `URL`: file:///path or s3://bucket/prefix?endpoint=https://host"},
			&cli.StringFlag{Name: "key", Usage: "its key is in `FILE` on this host"},
			&cli.StringFlag{Name: "keep", Usage: "keep every moment of the last `TIME`, such as 30d; 0s keeps all backups"},
			&cli.IntFlag{Name: "keep-bases", Value: 2, Usage: "keep `N` of the bases (full backups) that are older than --keep"},
			&cli.StringFlag{Name: "keep-removed", Value: "0s", Usage: "delete all backups of a volume `TIME` after its removal"},
			&cmdline.DurationFlag{DurationFlag: cli.DurationFlag{Name: "wait", Value: 4 * time.Minute, Usage: "wait up to `TIME` for volumes that a server has locked"}},
			&cli.BoolFlag{Name: "remove", Usage: "delete all backups of the removed VOLUME"},
			yesFlag(), acceptLossFlag("named snapshots, or a silent cluster's backups, with --remove"), dryRunFlag(), jsonFlag(),
		},
		Action: localAction(anyArguments, backupPrune),
	}
}

// pruneReport is the output of `backup prune`. The totals include the objects that belong to no volume.
type pruneReport struct {
	Archive string         `json:"archive"`
	Volumes []prunedVolume `json:"volumes"`
	Objects int            `json:"objects"`
	Bytes   int64          `json:"bytes"`
	Damaged string         `json:"damaged,omitempty"` // errors of unreadable volumes
	Done    bool           `json:"done"`              // false in a dry run
}

// prunedVolume says what was deleted of one volume, or would be.
type prunedVolume struct {
	Volume      string `json:"volume"`
	UUID        string `json:"uuid"`
	Bases       int    `json:"bases"`
	Objects     int    `json:"objects"`
	Bytes       int64  `json:"bytes"`
	SparedBases int    `json:"spared_bases,omitempty"` // expired, but needed by a snapshot, a restore or another volume
	Expired     bool   `json:"expired,omitempty"`      // the volume was removed, and all its backups have expired
	Skipped     string `json:"skipped,omitempty"`
	Error       string `json:"error,omitempty"`
}

func (r *pruneReport) add(p retention.Pruned) {
	v := prunedVolume{Volume: p.Name, UUID: p.Volume.String(), Bases: p.Bases, Objects: p.Objects, Bytes: p.Bytes, SparedBases: p.Spared, Skipped: p.Skipped, Expired: p.Expired}
	if p.Err != nil {
		v.Error = p.Err.Error()
	}
	r.Volumes = append(r.Volumes, v)
	r.Objects += p.Objects
	r.Bytes += p.Bytes
}

// newPruner checks the flags of `backup prune`, and opens the archive.
func newPruner(c *cli.Context) (p *retention.Pruner, err error) {
	for _, flag := range []string{"keep", "keep-removed"} {
		if err := parse.CheckKept(c.String(flag)); err != nil {
			return nil, term.Usagef("backup prune: --%s %q: %w", flag, c.String(flag), err)
		}
	}
	age, isDuration := retentionFlag(c, "keep")
	removed, removedIsDuration := retentionFlag(c, "keep-removed")
	switch {
	case c.String("archive") == "":
		return nil, term.Usagef("backup prune: name the archive with --archive URL")
	case c.Bool("remove") && (c.NArg() != 1 || c.IsSet("keep") || c.IsSet("keep-bases") || c.IsSet("keep-removed")):
		return nil, term.Usagef("backup prune: --remove takes one VOLUME, and neither --keep nor --keep-bases nor --keep-removed")
	case c.Bool("remove"):
	case !isDuration || age != 0 && age < time.Minute:
		return nil, term.Usagef("backup prune: --keep %q: want for how long backups are kept, such as 30d, and at least 1min; 0s keeps all", c.String("keep"))
	case !removedIsDuration || removed != 0 && removed < time.Minute:
		return nil, term.Usagef("backup prune: --keep-removed %q: want for how long the backups of a removed volume are kept, such as 90d, and at least 1min; 0s keeps them", c.String("keep-removed"))
	case c.Int("keep-bases") < 1:
		return nil, term.Usagef("backup prune: --keep-bases %d: want 1 or more", c.Int("keep-bases"))
	}
	p = &retention.Pruner{Age: age, Removed: removed, Count: c.Int("keep-bases"), DryRun: c.Bool("dry-run"), Wait: c.Duration("wait")}
	store, err := objstore.Open(c.String("archive"))
	if err != nil {
		return nil, term.Usagef("backup prune: %w", err)
	}
	p.Store = objstore.WithRetries(store, objstore.CommandPatience, nil)
	p.Key, err = archive.ReadKey(c.String("key"))
	return p, err
}

func backupPrune(c *cli.Context) error {
	p, err := newPruner(c)
	if err != nil {
		return err
	}
	ctx, stop := interruptible(c)
	defer stop()
	catalog, err := inventory.ReadCatalog(ctx, p.Store, p.Key)
	if err == nil {
		err = catalog.CheckKey()
	}
	if err != nil {
		return err
	}
	var entries []*inventory.Entry
	for _, name := range c.Args().Slice() {
		e, err := catalog.Only(name)
		if err != nil {
			return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("backup prune: %w", err)}
		}
		entries = append(entries, e)
	}
	r := &pruneReport{Archive: p.Store.String(), Volumes: []prunedVolume{}, Done: !p.DryRun}
	if c.Bool("remove") {
		return removeFromOutside(ctx, c, p, catalog, entries[0], r)
	}
	var failed, suspect error
	if entries == nil {
		entries = catalog.Entries
		suspect = catalog.DamageForKey()
		var shared retention.Usage
		shared, failed = p.PruneShared(ctx)
		r.Objects = shared.Objects
		r.Bytes = shared.Bytes
	}
	if suspect != nil {
		r.Damaged = suspect.Error()
	}
	for _, result := range p.Prune(ctx, entries) {
		r.add(result)
		if errors.Is(result.Err, retention.ErrSuspect) {
			suspect = result.Err
		} else {
			failed = cmp.Or(failed, result.Err)
		}
	}
	return cmp.Or(output(c, r, func(w io.Writer) { printPruned(c, w, r) }), pruneExit(c, failed, suspect))
}

// pruneExit returns the command's error. failed is the first error of the store or of a lock, and suspect is damage.
func pruneExit(c *cli.Context, failed, suspect error) error {
	f := &term.Failure{Code: term.ExitError, Err: fmt.Errorf("backup prune: not everything was pruned: %w", failed), Next: "remove the cause, and repeat the command"}
	switch {
	case suspect != nil:
		f = &term.Failure{Code: term.ExitUnhealthy, Err: errors.New("backup prune: some backups are damaged, so their volumes were not pruned"),
			Next: "find out whether somebody has tampered with the archive: " + finding.Run("backup verify", "VOLUME", "--read-data").Text}
	case failed == nil:
		return nil
	}
	if c.Bool("json") {
		return term.QuietExit(f.Code)
	}
	return f
}

func removeFromOutside(ctx context.Context, c *cli.Context, p *retention.Pruner, catalog *inventory.Catalog, e *inventory.Entry, r *pruneReport) error {
	planner := *p
	planner.DryRun = true
	usage, err := planner.Remove(ctx, catalog, e)
	if err == nil && e.Removed.IsZero() && !e.LeftOut() && !c.Bool("accept-loss") {
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("backup prune: volume %s may still exist, because the archive does not say that it was removed", e.Name),
			Next: "if its cluster is gone, or needs these backups no more, add --accept-loss"}
	}
	if loss := e.SnapshotLoss(); err == nil && loss != nil && !c.Bool("accept-loss") && !asks(c) {
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("backup prune: %w", loss)}
	}
	if err == nil && !p.DryRun {
		question := fmt.Sprintf("This deletes the backups of %s (%.8s) and of its snapshots, %s, for good. Type the volume's name to continue:", e.Name, e.Volume, units.Bytes(usage.Bytes))
		if err := confirm(c, question, e.Name); err != nil {
			return err
		}
		usage, err = p.Remove(ctx, catalog, e)
	}
	if errors.Is(err, retention.ErrNeeded) && usage.Objects == 0 {
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("backup prune: %w", err)}
	}
	if err != nil {
		return err
	}
	r.add(retention.Pruned{Volume: e.Volume, Name: e.Name, Usage: usage})
	return output(c, r, func(w io.Writer) {
		fmt.Fprintf(w, "%s the backups of %s (%.8s), %s, from %s\n", would(c, "deleted", "would delete"), e.Name, e.Volume, objectsText(r.Objects, r.Bytes), r.Archive)
	})
}

func objectsText(objects int, bytes int64) string {
	return units.Bytes(bytes) + " in " + term.Count(uint64(objects), "object")
}

func printPruned(c *cli.Context, w io.Writer, r *pruneReport) {
	t := term.NewTable(w)
	for _, v := range r.Volumes {
		t.Row(v.Volume, fmt.Sprintf("%.8s", v.UUID), term.Count(uint64(v.Bases), "base"), objectsText(v.Objects, v.Bytes))
		if v.SparedBases > 0 {
			t.Line("  spared for snapshots, restores or other volumes: " + term.Count(uint64(v.SparedBases), "expired base"))
		}
		if v.Expired {
			t.Line("  the volume was removed, and all its backups have expired")
		}
		if v.Skipped != "" {
			t.Line("  " + v.Skipped)
		}
		if v.Error != "" {
			t.Line("  ! " + v.Error)
		}
	}
	t.Flush()
	if r.Damaged != "" {
		fmt.Fprintln(w, "! "+r.Damaged)
	}
	fmt.Fprintf(w, "%s %s from %s\n", would(c, "deleted", "would delete"), objectsText(r.Objects, r.Bytes), r.Archive)
}

func retentionFlag(c *cli.Context, name string) (_ time.Duration, ok bool) {
	var r units.Retention
	err := r.UnmarshalText([]byte(c.String(name)))
	return time.Duration(r), err == nil
}
