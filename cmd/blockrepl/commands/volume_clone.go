package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() { register("volume", 70, volumeCloneCommand) }

func volumeCloneCommand() *cli.Command {
	return &cli.Command{
		Name:      "clone",
		Usage:     "create a volume with what another one held at a snapshot",
		UsageText: "blockrepl volume clone VOLUME@SNAPSHOT NAME [options]",
		Description: `Creates the volume NAME with what VOLUME held at SNAPSHOT, and copies it while VOLUME stays in
use. Afterwards neither depends on the other. The new volume can be used when the command
ends. It has the options of VOLUME, except its label and its schedule of snapshots, unless flags
give others. Its history begins now.

It is on the servers of VOLUME, except any that is draining, full or down and can be replaced.
Each copies it locally; on XFS, btrfs and thin LVM the two volumes share their blocks. With
--servers, --copies, --tags or --apart it may go elsewhere, and is then copied over the network.

While it is copied it is called NAME.partial. If that is interrupted, the same command
continues it; to give it up, type "blockrepl volume remove NAME.partial". Until then a clone of
anything else to NAME is refused.

EXAMPLES:
   blockrepl snapshot create vol0@monday && blockrepl volume clone vol0@monday test
   blockrepl volume clone vol0@monday test --servers d,e
   blockrepl volume clone vol0@monday test --copies 2 --tags ssd
   blockrepl volume clone vol0@-15m test
` + volumeExits,
		Flags:  withTimeout(adminFlags(append(optionFlags(cloneOptions, cloneDefault), dryRunFlag(), ignoreSpaceFlag(), noMajorityFlag())...), 7*24*time.Hour),
		Action: adminAction(exactly("VOLUME@SNAPSHOT", "NAME"), volumeClone),
	}
}

// cloneOptions selects the volume options that `volume clone` accepts: all except image. A clone cannot name its image,
// because the NAME.partial volume that stands in for it during the copy may need an image too.
var cloneOptions = option.Except(option.Image)

func cloneDefault(o *option.Option) string {
	if o.Name == option.Snapshots || o.Name == option.Label {
		return o.Default
	}
	return "as VOLUME"
}

func volumeClone(c *cli.Context, a *client.Client) error {
	volume, at, ok := strings.Cut(c.Args().First(), "@")
	if !ok || at == "" {
		return term.Usagef("volume clone: %q: want VOLUME@SNAPSHOT; to take a snapshot: blockrepl snapshot create %s@NAME", c.Args().First(), volume)
	}
	at, err := localMoment(at)
	if err != nil {
		return err
	}
	q := client.CloneRequest{At: at, To: c.Args().Get(1), Force: forced(c, "ignore-space", "no-majority"), DryRun: c.Bool("dry-run")}
	q.IgnoreSpace, q.NoMajority = only(c, "ignore-space", q.Force), only(c, "no-majority", q.Force)
	if !client.ValidName(q.To + client.PartialSuffix) {
		return term.Usagef("volume clone: name %q: 1 to %d letters, digits, dots, dashes and underscores are allowed", q.To, 64-len(client.PartialSuffix))
	}
	if err := checkWord(q.To); err != nil {
		return term.Usagef("volume clone: %w", err)
	}
	values, err := readOptions(c, cloneOptions)
	if err != nil {
		return err
	}
	q.Options = option.Fill(&q, values)
	clone := func(ctx context.Context, volume string, q client.CloneRequest) (client.CloneReport, error) {
		progress := func(client.WorkStatus) {}
		if w := c.App.ErrWriter; term.IsTerminal(w) {
			progress = func(s client.WorkStatus) { fmt.Fprint(w, eraseLine+workText(&s)) }
			defer fmt.Fprint(w, eraseLine)
		}
		return a.Clone(ctx, volume, q, progress)
	}
	var r client.CloneReport
	err = command(c, clone, volume, q, &r, func(w io.Writer) {
		defer warnOverpromised(w, r.Warning)
		defer warnDegraded(w, r.Volume, r.Degraded, q.DryRun)
		if q.DryRun {
			fmt.Fprintf(w, "%s would hold what %s held at %s, with copies on %s\n", r.Volume, r.Source,
				client.FormatTime(r.Bookmark.Time), strings.Join(r.Servers, " "))
			return
		}
		fmt.Fprintf(w, "%s holds what %s held at %s, with copies on %s; %s\n", r.Volume, r.Source,
			client.FormatTime(r.Bookmark.Time), strings.Join(r.Servers, " "), attachHint(c, r.Volume, r.Servers...))
	})
	half, ok := errors.AsType[*client.CloneError](err)
	if !ok {
		return err
	}
	f := asFailure(half.Err)
	next := fmt.Sprintf("type the same command again to continue, or give it up: blockrepl volume remove %s", half.Partial)
	if e, ok := errors.AsType[*client.CommandError](half.Err); ok && e.Code == client.CodeDamaged {
		next = fmt.Sprintf("give it up: blockrepl volume remove %s; then clone another snapshot, or attach this one with --at to read the rest", half.Partial)
	}
	if half.Copied {
		next = fmt.Sprintf("once that is fixed: blockrepl volume rename %s %s", half.Partial, q.To)
	}
	return afterChange(&term.Failure{Code: f.Code, Err: fmt.Errorf("volume clone: %w", &client.CloneError{Partial: half.Partial, Copied: half.Copied, Err: f.Err}), Next: next})
}
