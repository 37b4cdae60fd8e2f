package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: the command line of restore, activate, claims or adopt. Does: parses their flags. Goes to: commands.go.

// commandTimeout is the default of --timeout.
const commandTimeout = 7 * 24 * time.Hour

// commandFlags holds the flags and the arguments of a command.
type commandFlags struct {
	args              []string
	addresses, server string
	timeout           time.Duration
	json, dryRun      bool

	all, acceptLoss bool
	ignoreArchive   bool // only for activate

	// These flags belong to adopt.
	block                            bool
	accessMode, class, reclaimPolicy string

	// The remaining flags belong to restore.
	archive                 client.ArchivePlace
	at, source, ofCluster   string
	project                 string
	cancel                  bool
	ignoreSpace, noMajority bool
	volumesOnly             bool
	options                 option.Input
}

// parseCommand reads the words that follow a command's name. Flags and arguments may come in any order.
func parseCommand(name string, words []string) (*commandFlags, error) {
	f := &commandFlags{timeout: commandTimeout}
	set := flag.NewFlagSet(name, flag.ContinueOnError)
	set.SetOutput(io.Discard)
	set.StringVar(&f.addresses, "admin", "", "")
	if name == "adopt" {
		f.defineAdopt(set)
	} else if name != "claims" {
		f.defineCommon(set)
	}
	if name == "activate" {
		set.BoolVar(&f.ignoreArchive, "ignore-archive", false, "")
	}
	typed := map[string][]string{}
	if name == "restore" {
		f.defineRestore(set, typed)
	}
	refuseDropped(set)
	for len(words) > 0 {
		if err := set.Parse(words); err != nil {
			return nil, fmt.Errorf("%w: %w; see blockrepl-csi %s --help", errUsage, err, name)
		}
		words = set.Args()
		if len(words) > 0 {
			f.args = append(f.args, words[0])
			words = words[1:]
		}
	}
	if err := f.readOptions(typed); err != nil {
		return nil, fmt.Errorf("%w: %w", errUsage, err)
	}
	return f, nil
}

// refuseDropped applies the rules of term.FlagValues to all flags of set but --tags, which may be repeated.
func refuseDropped(set *flag.FlagSet) {
	given := term.FlagValues{}
	set.VisitAll(func(f *flag.Flag) {
		name := f.Name
		if o := option.Find(name); o != nil && name != "server" {
			name = o.Flag()
		}
		if name != option.Tags {
			f.Value = &singleValue{f.Value, name, given}
		}
	})
}

// singleValue is a flag's value that is also noted in given.
type singleValue struct {
	flag.Value
	name  string
	given term.FlagValues
}

func (v *singleValue) Set(text string) error {
	return cmp.Or(v.given.Add(v.name, text), v.Value.Set(text))
}

// String is empty, because package flag also calls it on a zero value, and only for a help that is discarded.
func (v *singleValue) String() string { return "" }

func (v *singleValue) IsBoolFlag() bool {
	b, ok := v.Value.(interface{ IsBoolFlag() bool })
	return ok && b.IsBoolFlag()
}

func (f *commandFlags) defineAdopt(set *flag.FlagSet) {
	set.BoolVar(&f.dryRun, "dry-run", false, "")
	set.BoolVar(&f.block, "block", false, "")
	set.StringVar(&f.accessMode, "access-mode", "ReadWriteOnce", "")
	set.StringVar(&f.class, "class", "blockrepl", "")
	set.StringVar(&f.reclaimPolicy, "reclaim-policy", "Retain", "")
}

func (f *commandFlags) defineCommon(set *flag.FlagSet) {
	set.StringVar(&f.server, "server", "", "")
	set.BoolVar(&f.all, "all", false, "")
	set.BoolVar(&f.acceptLoss, "accept-loss", false, "")
	set.BoolVar(&f.dryRun, "dry-run", false, "")
	set.BoolVar(&f.json, "json", false, "")
	set.Func("timeout", "", func(text string) error {
		timeout, ok := parse.Duration(text)
		if !ok || timeout <= 0 {
			return errors.New("want a time such as 90s or 2h")
		}
		f.timeout = timeout
		return nil
	})
}

// defineRestore defines the flags of restore. The values of the flags that are volume options are collected in typed,
// by option name.
func (f *commandFlags) defineRestore(set *flag.FlagSet, typed map[string][]string) {
	set.StringVar(&f.archive.URL, "archive", "", "")
	set.StringVar(&f.archive.Key, "key", "", "")
	set.StringVar(&f.at, "at", "", "")
	set.StringVar(&f.source, "source", "", "")
	set.StringVar(&f.ofCluster, "cluster", "", "")
	set.StringVar(&f.project, "project", "", "")
	set.BoolVar(&f.cancel, "cancel", false, "")
	set.BoolVar(&f.volumesOnly, "volumes-only", false, "")
	set.BoolVar(&f.ignoreSpace, "ignore-space", false, "")
	set.BoolVar(&f.noMajority, "no-majority", false, "")
	for _, o := range option.All {
		note := func(text string) error {
			if o.Name != option.Tags { // tags accumulate; any other option can only repeat its value
				typed[o.Name] = nil
			}
			typed[o.Name] = append(typed[o.Name], text)
			return nil
		}
		for _, name := range append([]string{o.Flag(), o.Name}, o.Aliases...) {
			switch {
			case set.Lookup(name) != nil:
			case o.Arg == "":
				set.BoolFunc(name, "", note)
			default:
				set.Func(name, "", note)
			}
		}
	}
}

func (f *commandFlags) readOptions(typed map[string][]string) error {
	for _, o := range option.All {
		if text := strings.Join(typed[o.Name], ","); text != "" {
			if err := f.options.Add(o.Name, text); err != nil {
				return err
			}
		}
	}
	return f.options.Values.CheckMembers()
}

// moment converts the value of --at for the servers: a time becomes UTC, and anything else, such as a snapshot's name,
// stays as it is. A time without a zone is read in this host's zone.
func moment(at string) (string, error) {
	switch t, err := client.ParseTimeOn(at, time.Now()); {
	case err == nil:
		return t.UTC().Format(time.RFC3339Nano), nil
	case errors.Is(err, client.ErrUnclearTime):
		return "", fmt.Errorf("%w: %w", errUsage, err)
	}
	return at, nil
}

// isTime reports whether the value of --at is a time or an age, and not the newest state, a snapshot or a record
// number.
func isTime(at string) bool {
	m, _ := client.ParseMoment(at, time.Now()) // zero after an error
	return !m.Time.IsZero()
}
