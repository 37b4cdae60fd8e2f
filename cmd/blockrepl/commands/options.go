package commands

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

// The commands that create a volume take its options as flags. Package option describes them.

// optionFlags returns a command-line flag for each selected volume option. defaultOf, if not nil, replaces the default
// that the help shows.
func optionFlags(selected option.Filter, defaultOf func(*option.Option) string) (flags []cli.Flag) {
	for _, o := range option.All {
		if !selected(o) {
			continue
		}
		byDefault := o.Default
		if defaultOf != nil {
			byDefault = defaultOf(o)
		}
		switch usage := "`" + o.Arg + "`\t" + o.Help; {
		case o.Arg == "":
			flags = append(flags, &yesNoFlag{cli.BoolFlag{Name: o.Flag(), Usage: o.Help}})
		case o.Name == option.Tags: // --tags may be repeated
			flags = append(flags, &cli.StringSliceFlag{Name: o.Flag(), Usage: usage, DefaultText: byDefault})
		default:
			flags = append(flags, &cli.StringFlag{Name: o.Flag(), Usage: usage, DefaultText: byDefault})
		}
	}
	return flags
}

// yesNoFlag is a boolean flag that also takes a value, as in --shared=yes. Package option parses that value, so the
// flag accepts the same words as a [[volume]] section of the configuration.
type yesNoFlag struct{ cli.BoolFlag }

// Apply adds the flag to set.
func (f *yesNoFlag) Apply(set *flag.FlagSet) error {
	if err := f.BoolFlag.Apply(set); err != nil {
		return err
	}
	set.Lookup(f.Name).Value = new(yesNoText)
	return nil
}

// yesNoText is the value of a yesNoFlag, as it was typed.
type yesNoText string

func (t *yesNoText) String() string { return string(*t) }

// IsBoolFlag makes package flag pass "true" if no value is typed.
func (t *yesNoText) IsBoolFlag() bool { return true }

func (t *yesNoText) Set(text string) error {
	*t = yesNoText(text)
	return nil
}

// optionFlagOf resolves name, another spelling of a volume option, to the flag that c has for that option. It returns
// "" if c has no such flag, or has a flag called name.
func optionFlagOf(c *cli.Command, name string) string {
	if o := option.Find(name); c != nil && o != nil && hasFlag(c.Flags, o.Flag()) && !hasFlag(c.Flags, name) {
		return o.Flag()
	}
	return ""
}

// readOptions returns the volume options that were given as flags, and warns about values that are probably typos. It
// warns even if standard error is not a terminal, because the mistake is then in a script.
func readOptions(c *cli.Context, selected option.Filter) (option.Values, error) {
	var in option.Input
	var err error
	for _, o := range option.All {
		text := c.String(o.Flag())
		if o.Name == option.Tags {
			text = strings.Join(c.StringSlice(o.Flag()), ",")
		}
		if selected(o) && c.IsSet(o.Flag()) && text != "" {
			err = cmp.Or(err, in.Add(o.Name, text))
		}
	}
	if err := cmp.Or(err, in.Values.CheckMembers()); err != nil {
		return nil, term.Usagef("%s: %w", commandName(c), err)
	}
	warn(c.App.ErrWriter, in.Warnings...)
	return in.Values, nil
}

// lateWait is how long setLate keeps trying to set a volume's options, and latePause is the pause between its attempts.
const (
	lateWait  = 30 * time.Second
	latePause = 200 * time.Millisecond
)

// setLate sets the late options, which a volume gets only once it has been filled. It retries for up to lateWait, and
// Ctrl-C does not cancel it.
func setLate(c *cli.Context, a *client.Client, volume string, late option.Values) error {
	if len(late) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Context), lateWait)
	defer cancel()
	for {
		_, err := a.Set(ctx, volume, late.Set())
		if err == nil {
			return nil
		}
		if client.IsPermanent(err) || !clock.Sleep(ctx, latePause) {
			return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("%s has its content, but lacks some options: %w", volume, err), Next: late.Command(volume)}
		}
	}
}
