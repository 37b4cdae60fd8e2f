package commands

import (
	"cmp"
	"flag"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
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
