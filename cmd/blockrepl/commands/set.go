package commands

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/capacity"
	"github.com/urfave/cli/v2"
)

func init() { register("volume", 40, setCommand) }

func setCommand() *cli.Command {
	return &cli.Command{
		Name:      "set",
		Usage:     "change options of a volume",
		UsageText: "blockrepl volume set VOLUME KEY=VALUE... [--dry-run] [--yes] [--admin ADDR]",
		Description: `Asks the master of VOLUME to change its options, on all servers at once. The options in the
configuration count only when a volume is created. Most can be turned off with KEY=off.

` + settableHelp() + `
Existing members follow tags and apart at the next "blockrepl server balance --move-copies".
Every server in sync must answer, and more than half of all. With on_degraded=majority a server
that does not answer is first taken out of the in-sync set.

A shorter history, or a schedule that keeps fewer snapshots, deletes the older ones. The command
then says what it deletes, and on a terminal it asks for the volume's name. Without a terminal it
continues, unless a value looks like a typo, such as history=12M for twelve months; that needs
--yes.

EXAMPLES:
   blockrepl volume set vol0 on_degraded=majority
   blockrepl volume set vol0 keep=32GiB --admin 127.0.0.1:10821
   blockrepl volume set vol0 history=24h
   blockrepl volume set vol0 snapshots=hourly:24,daily:7,weekly:4
   blockrepl volume set vol0 iops=2000 bandwidth=100MiB
   blockrepl volume set vol0 heal_after=30m apart=zone

EXIT STATUS:
   0 done   1 an error   2 wrong usage   3 refused   6 the server does not answer`,
		Flags:  adminFlags(dryRunFlag(), yesFlag()),
		Action: adminAction(arguments{2, math.MaxInt, "VOLUME and KEY=VALUE"}, set),
	}
}

// settableHelp returns the help text on the options that `volume set` can change, in two columns.
func settableHelp() string {
	const column, width = 15, 97
	var b strings.Builder
	for _, o := range option.All {
		if option.Settable(o) {
			lines := term.Wrap(o.Help, width-column)
			fmt.Fprintf(&b, "  %-*s%s\n", column-2, o.Name, strings.Join(lines, "\n"+strings.Repeat(" ", column)))
		}
	}
	return b.String()
}

func set(c *cli.Context, a *client.Client) error {
	in, err := parseSet(c.Args().Tail())
	if err != nil {
		return term.Usagef("volume set: %w", err)
	}
	warn(c.App.ErrWriter, in.Warnings...)
	note, err := confirmDeletion(c, a, &in)
	if err != nil {
		return err
	}
	request := in.Values.Set()
	request.DryRun = c.Bool("dry-run")
	var r client.SetReport
	err = command(c, a.Set, c.Args().First(), request, &r, func(w io.Writer) {
		text := notableOptions(&r, option.Keep).With(in.Values).String()
		if invocationOf(c).oldSpelling {
			text = releasedSetText(&r, in.Values)
		}
		fmt.Fprintf(w, "%s%s %s\n", r.Volume, would(c, ":", " would have:"), text)
	})
	if err == nil {
		fmt.Fprint(noteWriter(c), note)
	}
	if err == nil && (request.Tags != nil || request.Apart != nil || request.HealAfterSeconds != nil) {
		warnUnhealable(c, a, &r)
	}
	return err
}

// confirmDeletion works out which snapshots and history the new option values would delete, and asks the user first.
// Without a terminal it demands --yes only if the value of history looks like a typo, because scripts written for 0.4.0
// do not pass --yes. If it does not ask, it returns a note on the deletion for the caller to print.
func confirmDeletion(c *cli.Context, a *client.Client, in *option.Input) (note string, err error) {
	if !in.Values.MayDelete() {
		return "", nil
	}
	volume := c.Args().First()
	ctx, cancel := untilTimeout(c)
	defer cancel()
	list, err := a.Bookmarks(ctx, volume)
	if err != nil {
		return "", err
	}
	loss := in.Values.Loss(&list, time.Now())
	if loss == "" {
		return "", nil
	}
	note = fmt.Sprintf("%s: this %s %s\n", volume, would(c, "deletes", "would delete"), loss)
	if c.Bool("yes") || c.Bool("dry-run") || !term.IsTerminal(c.App.Reader) && !in.IsSlip(option.History) {
		return note, nil
	}
	cancel() // stop catching Ctrl-C, so that it can interrupt the prompt
	fmt.Fprint(c.App.ErrWriter, note)
	return "", confirm(c, "Type the name of the volume to continue:", volume)
}

// noteWriter returns the stream for the note on what `volume set` deletes. It avoids standard error where it can,
// because scripts take any output there for a failure.
func noteWriter(c *cli.Context) io.Writer {
	switch {
	case invocationOf(c).oldSpelling:
		return term.Remarks(c.App.ErrWriter)
	case c.Bool("json"):
		return c.App.ErrWriter
	}
	return c.App.Writer
}

// releasedSetText formats the result of `volume set` as release 0.3.0 did: it lists related options together, and the
// label only if the command has set it.
func releasedSetText(r *client.SetReport, given option.Values) string {
	always := []string{option.Keep}
	if r.Settings != nil || given[option.Snapshots]+given[option.ScrubEvery]+given[option.Follow] != "" {
		always = append(always, option.Snapshots, option.ScrubEvery, option.Follow)
	}
	if r.Placement != nil {
		always = append(always, option.HealAfter)
	}
	shown := notableOptions(r, always...)
	delete(shown, option.Label)
	return strings.Replace(shown.With(given).String(), ", snapshots ", ", bookmarks ", 1)
}

// warnUnhealable warns if a volume's new options leave no server to heal it. They are not refused, because the
// operator may be about to tag the servers.
func warnUnhealable(c *cli.Context, a *client.Client, r *client.SetReport) {
	if r.Placement == nil || len(r.Placement.Tags) == 0 && r.Placement.Apart == "" {
		return
	}
	st, _ := askOnce(c, a.ClusterStatus, "") // ignore errors, because the options are set and `status` warns too
	v := st.ClusterVolume(r.Volume)
	if v == nil {
		return
	}
	w := c.App.Writer
	if c.Bool("json") {
		w = c.App.ErrWriter
	}
	v.Placement = r.Placement
	st.ClusterVolumes = []client.ClusterVolume{*v}
	term.PrintLines(w, unhealableTexts(capacity.Unhealable(&st)))
}

// parseSet reads KEY=VALUE words.
func parseSet(words []string) (in option.Input, err error) {
	for _, word := range option.JoinLists(words) {
		key, value, paired := strings.Cut(word, "=")
		switch o, keys := option.Find(key), option.Names(option.Settable); {
		case !paired:
			err = fmt.Errorf("%q: use KEY=VALUE, such as on_degraded=majority, and put a value with spaces in quotes", word)
		case strings.EqualFold(key, "size"):
			err = errors.New(`the size is changed by "blockrepl volume resize"`)
		case o == nil:
			err = fmt.Errorf("unknown option %q%s; you can set: %s", key, term.DidYouMean(key, keys), strings.Join(keys, ", "))
		case !option.Settable(o):
			err = o.CheckSettable()
		default:
			err = in.Add(key, value)
		}
		if err != nil {
			return in, err
		}
	}
	return in, nil
}

// notableOptions returns the options of a report that are worth printing: those named in always, and those that differ
// from their default and are not off. scrub_every is also listed when it is off, because only scrubbing is on by
// default.
func notableOptions(r *client.SetReport, always ...string) option.Values {
	all := option.OfReport(r)
	return all.Only(func(o *option.Option) bool {
		return slices.Contains(always, o.Name) || all[o.Name] != o.Default && (all[o.Name] != option.Off || o.Name == option.ScrubEvery)
	})
}
