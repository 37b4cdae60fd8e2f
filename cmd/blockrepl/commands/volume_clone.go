package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/urfave/cli/v2"
)

func init() { register("volume", 70, volumeCloneCommand) }

func volumeCloneCommand() *cli.Command {
	return &cli.Command{
		Name:      "clone",
		Usage:     "create a volume with what another one held at a snapshot",
		UsageText: "blockrepl volume clone VOLUME@SNAPSHOT NAME [VOLUME@SNAPSHOT NAME]... [options]",
		Description: `Creates the volume NAME with what VOLUME held at SNAPSHOT, and copies it while VOLUME stays in
use. Afterwards neither depends on the other. The new volume can be used when the command
ends. It has the options of VOLUME, except its label, its group and its schedule of snapshots,
unless flags give others. Its history begins now. With --size it is larger than the snapshot.

It is on the servers of VOLUME, except any that is draining, full or down and can be replaced.
Each copies it locally; on XFS, btrfs and thin LVM the two volumes share their blocks. With
--servers, --copies, --tags or --apart it may go elsewhere, and is then copied over the network.

While it is copied it is called NAME.partial. If that is interrupted, the same command
continues it; to give it up, type "blockrepl volume remove NAME.partial". Until then a clone of
anything else to NAME is refused.

Several pairs clone the volumes of a snapshot that one command took of them all. All are checked
first, and then cloned in turn; --json prints a list. If one fails, the error names the rest.

group:GROUP@SNAPSHOT clones all volumes of a group into the new group NAME. In their names, NAME
takes the place of a leading GROUP, or else is put in front.

EXAMPLES:
   blockrepl snapshot create vol0@monday && blockrepl volume clone vol0@monday test
   blockrepl volume clone vol0@monday test --servers d,e
   blockrepl volume clone vol0@monday test --copies 2 --tags ssd
   blockrepl volume clone vol0@-15m test
   blockrepl volume clone db@nightly test-db log@nightly test-log
   blockrepl volume clone debian@gold vm2-root --size 40GiB
   blockrepl volume clone group:vm1@nightly vm2
` + volumeExits,
		Flags:  withTimeout(adminFlags(append(optionFlags(cloneOptions, cloneDefault), cloneSizeFlag(), dryRunFlag(), ignoreSpaceFlag(), noMajorityFlag())...), 7*24*time.Hour),
		Action: adminAction(arguments{2, 2 * client.GroupMax, "VOLUME@SNAPSHOT and NAME"}, volumeClone),
	}
}

// cloneOptions selects the volume options that `volume clone` accepts: all except image. A clone cannot name its image,
// because the NAME.partial volume that stands in for it during the copy may need an image too.
var cloneOptions = option.Except(option.Image)

func cloneSizeFlag() cli.Flag {
	return &cli.StringFlag{Name: "size", Usage: "give the clone this `SIZE`, such as 40GiB (default: that of the snapshot)"}
}

func cloneDefault(o *option.Option) string {
	if o.Name == option.Snapshots || o.Name == option.Label || o.Name == option.Group {
		return o.Default
	}
	return "as VOLUME"
}

func volumeClone(c *cli.Context, a *client.Client) error {
	g := groupUse[client.CloneReport]{words: slices.Collect(slices.Chunk(c.Args().Slice(), 2)), show: printClone(c),
		snapshot: func(_ int, r *client.CloneReport) *client.Snapshot { return &r.Snapshot }}
	values, err := readOptions(c, cloneOptions)
	if err != nil {
		return err
	}
	if strings.HasPrefix(c.Args().First(), groupPrefix) {
		if g.words, err = groupClonePairs(c, a); err != nil {
			return err
		}
		values = values.With(option.Values{option.Group: c.Args().Get(1)})
		g.flags = []string{"--group", c.Args().Get(1)}
	}
	if c.IsSet("size") && len(g.words) > 1 {
		return term.Usagef("volume clone: --size is about one volume; clone them as they are, and then use `%v`", finding.Run("volume resize", "VOLUME", "SIZE"))
	}
	var requests []client.CloneRequest
	for _, pair := range g.words {
		volume, q, err := cloneRequest(c, pair)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(requests, func(other client.CloneRequest) bool { return other.To == q.To }) {
			return term.Usagef("volume clone: two clones cannot have the name %s", q.To)
		}
		g.volumes, requests = append(g.volumes, volume), append(requests, q)
	}
	clone := func(ctx context.Context, a *client.Client, i int, dryRun bool) (client.CloneReport, error) {
		q := requests[i]
		q.Options, q.DryRun = option.Fill(&q, values), dryRun
		progress := func(client.WorkStatus) {}
		if w := c.App.ErrWriter; term.IsTerminal(w) {
			progress = func(s client.WorkStatus) { fmt.Fprint(w, eraseLine+workText(&s)) }
			defer fmt.Fprint(w, eraseLine)
		}
		return a.Clone(ctx, g.volumes[i], q, progress)
	}
	if len(requests) == 1 {
		only := func(ctx context.Context, dryRun bool) (client.CloneReport, error) { return clone(ctx, a, 0, dryRun) }
		err := clusterCommand(c, only, c.Bool("dry-run"), func(w io.Writer, r *client.CloneReport) { g.show(w, r, c.Bool("dry-run")) })
		return explainPartial(err, requests[0].To)
	}
	g.run = func(ctx context.Context, i int, plan *client.CloneReport) (client.CloneReport, error) {
		if plan == nil {
			return clone(ctx, a, i, true)
		}
		requests[i].AtSeq = plan.Snapshot.Seq
		return clone(ctx, a.ByID(plan.SourceUUID), i, false)
	}
	return g.perform(c)
}

// groupClonePairs turns the arguments group:GROUP@SNAPSHOT and NAME into a pair of arguments for each volume.
func groupClonePairs(c *cli.Context, a *client.Client) (pairs [][]string, _ error) {
	source, at, _ := strings.Cut(c.Args().First(), "@")
	to := c.Args().Get(1)
	switch {
	case c.NArg() != 2 || at == "":
		return nil, term.Usagef("volume clone: want group:GROUP@SNAPSHOT and the NAME of the new group")
	case c.IsSet(option.Group):
		return nil, term.Usagef("volume clone: the clones of a group get the group %s, so leave --group out", to)
	}
	if err := checkNewGroup(c, a, to); err != nil {
		return nil, err
	}
	volumes, err := volumesOf(c, a, source)
	for _, volume := range volumes {
		pairs = append(pairs, []string{volume + "@" + at, nameInCopy(volume, strings.TrimPrefix(source, groupPrefix), to)})
	}
	return pairs, err
}

// cloneRequest reads the arguments VOLUME@SNAPSHOT and NAME.
func cloneRequest(c *cli.Context, pair []string) (volume string, q client.CloneRequest, err error) {
	if len(pair) < 2 {
		return "", q, term.Usagef("volume clone: %q is left over; each VOLUME@SNAPSHOT is followed by the NAME of its clone", pair[0])
	}
	volume, at, ok := strings.Cut(pair[0], "@")
	if !ok || at == "" {
		return "", q, term.Usagef("volume clone: %q: want VOLUME@SNAPSHOT; to take a snapshot: %v", pair[0], finding.Run("snapshot create", volume+"@NAME"))
	}
	q = client.CloneRequest{To: pair[1], IgnoreSpace: c.Bool("ignore-space"), NoMajority: c.Bool("no-majority")}
	if q.At, err = localMoment(at); err != nil {
		return "", q, err
	}
	if c.IsSet("size") {
		size, err := config.ParseSize(c.String("size"))
		if err := cmp.Or(err, size.CheckVolume()); err != nil {
			return "", q, term.Usagef("volume clone: --size: %w", err)
		}
		q.SizeBytes = int64(size)
	}
	if !client.ValidName(q.To + client.PartialSuffix) {
		return "", q, term.Usagef("volume clone: name %q: 1 to %d letters, digits, dots, dashes and underscores are allowed", q.To, 64-len(client.PartialSuffix))
	}
	return volume, q, nil
}

func printClone(c *cli.Context) func(io.Writer, *client.CloneReport, bool) {
	return func(w io.Writer, r *client.CloneReport, dryRun bool) {
		defer warnOverpromised(w, r.Warning)
		defer warnDegraded(w, r.Volume, r.Degraded, dryRun)
		if dryRun {
			fmt.Fprintf(w, "%s would hold what %s held at %s, with copies on %s\n", r.Volume, r.Source,
				client.FormatTime(r.Snapshot.Time), strings.Join(r.Servers, " "))
			return
		}
		fmt.Fprintf(w, "%s holds what %s held at %s, with copies on %s; %s\n", r.Volume, r.Source,
			client.FormatTime(r.Snapshot.Time), strings.Join(r.Servers, " "), attachHint(c, r.Volume, r.Servers...))
	}
}

// explainPartial adds the way out to the error of a clone to name that has left a partial volume.
func explainPartial(err error, name string) error {
	half, ok := errors.AsType[*client.CloneError](err)
	if !ok {
		return err
	}
	f := asFailure(half.Err)
	next := fmt.Sprintf("type the same command again to continue, or give it up: %v", finding.Run("volume remove", half.Partial))
	if e, ok := errors.AsType[*client.CommandError](half.Err); ok && e.Code == client.CodeDamaged {
		next = fmt.Sprintf("give it up: %v; then clone another snapshot, or attach this one with --at to read the rest", finding.Run("volume remove", half.Partial))
	}
	if half.Copied {
		next = fmt.Sprintf("once that is fixed: %v", finding.Run("volume rename", half.Partial, name))
	}
	return afterChange(&term.Failure{Code: f.Code, Err: fmt.Errorf("volume clone: %w", &client.CloneError{Partial: half.Partial, Copied: half.Copied, Err: f.Err}), Next: next})
}
