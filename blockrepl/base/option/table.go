// Package option describes the options of a volume, once. The flags of the commands, `volume set`, [[volume]] sections,
// storage classes, Docker's options, the web page's forms, the archive and docs/volumes/options.md all come from [All].
//
//	table.go    the options
//	values.go   Input reads what a person typed; Values holds the result
//	kinds.go    the spellings of numbers, times, rates, lists and schedules
//	loss.go     what a change of options deletes
//	request.go  Values to and from requests, reports and rosters
//
// A new option needs a row in All, a field in the requests of package client, and a place in the roster.
package option

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// Option describes one option of a volume.
type Option struct {
	Name    string
	Aliases []string // spellings of earlier releases
	Arg     string   // the value's placeholder in help texts, such as SIZE; "" for a switch
	Help    string   // the help text, in full sentences
	Default string   // a value, or a description if it depends on other options
	Change  Change

	// Late marks an option that a clone, import or restore sets only after it has written the volume's content. Most
	// such options would retain or slow down those writes, and the writes need none of them.
	Late bool

	field string // its JSON name in the requests of package client
	kind  kind
}

// Change names the command that changes an option after the volume's creation.
type Change string

// The values of Change.
const (
	Never    Change = ""
	BySet    Change = "volume set"
	ByMember Change = "volume member"
)

// Off is the value of an option that is turned off.
const Off = "off"

// The bounds of the options.
const (
	CopiesMax = 7
	KeepMin   = 64 << 20 // the least value of the option keep, in bytes: room for two of the largest records
	// The rate limits have a minimum, because under a lower limit one request could wait so long that its client would
	// take the server for dead.
	iopsMin, iopsMax           = 10, 100_000_000
	bandwidthMin, bandwidthMax = 1 << 20, 1 << 40 // bytes per second
	historyMin                 = 10 * time.Minute
	leapYear                   = 366 * units.Day
)

// The names of the options.
const (
	Copies     = "copies"
	Tags       = "tags"
	Apart      = "apart"
	Servers    = "servers"
	Witnesses  = "witnesses"
	Async      = "async"
	OnDegraded = "on_degraded"
	HealAfter  = "heal_after"
	Follow     = "follow"
	Keep       = "keep"
	History    = "history"
	Snapshots  = "snapshots"
	Group      = "group"
	ScrubEvery = "scrub_every"
	IOPS       = "iops"
	Bandwidth  = "bandwidth"
	Backup     = "backup"
	Label      = "label"
	Shared     = "shared"
	Image      = "image"
)

// All lists the options in the order in which they are shown. Callers must not modify it.
var All = []*Option{{
	Name: Copies, Arg: "N", Default: "3", Change: ByMember, field: "copies", kind: copies{},
	Help: "How many servers hold a copy of the volume. A volume with two copies also gets a witness, a server that votes and holds no data.",
}, {
	Name: Servers, Arg: "IDS", Default: "chosen automatically", Change: ByMember, field: "servers", kind: servers{},
	Help: "The servers that hold a copy of the volume, such as a,b,c. The first becomes the master, which orders the writes.",
}, {
	Name: Witnesses, Aliases: []string{"witness"}, Arg: "IDS", Default: "none", Change: ByMember, field: "witnesses", kind: servers{},
	Help: "The servers that vote on the volume's master, but hold no data.",
}, {
	Name: Async, Arg: "IDS", Default: "none", Change: ByMember, field: "async", kind: servers{},
	Help: "The servers that hold an asynchronous copy, which writes never wait for.",
}, {
	Name: OnDegraded, Arg: "POLICY", Default: "majority while three servers vote, else suspend", Change: BySet, field: "on_degraded",
	kind: choice{"suspend", "continue", "majority"},
	Help: "What happens when a server stops answering. suspend: writes wait for that server. continue: the master goes on writing without it. " +
		"majority: writes go on while more than half of the volume's servers answer, and a dead master is replaced.",
}, {
	Name: Keep, Arg: "SIZE", Default: "4GiB", Change: BySet, field: "keep_bytes", kind: size{},
	Help: "How many bytes of recent writes are kept, so that a server that was down can catch up. A server that has missed more needs a resync.",
}, {
	Name: History, Arg: "TIME", Default: Off, Change: BySet, Late: true, field: "history_seconds",
	kind: period{least: historyMin, most: leapYear, example: "30m or 7d", retention: true},
	Help: "How far back you can open, clone or roll back the volume to any moment, such as 24h or 7d.",
}, {
	Name: Snapshots, Aliases: []string{"bookmarks"}, Arg: "SCHEDULE", Default: Off, Change: BySet, Late: true, field: "bookmarks", kind: plan{},
	Help: "A schedule for snapshots, with the number to keep of each kind, such as hourly:24,daily:7,weekly:4,monthly:12.",
}, {
	Name: Group, Arg: "NAME", Default: Off, Change: BySet, Late: true, field: "group", kind: groupName{},
	Help: "The group of the volume, such as the VM whose disk it is. The volumes of a group share their schedules, and get each scheduled snapshot at one instant.",
}, {
	Name: ScrubEvery, Arg: "TIME", Default: "30d", Change: BySet, Late: true, field: "scrub_every_seconds",
	kind: period{least: time.Second, most: leapYear, example: "7d", monthsLikely: true},
	Help: "How often each server reads its whole copy and checks it for damage, such as 7d.",
}, {
	Name: Follow, Arg: "WHAT", Default: "master; off with servers", Change: BySet, field: "follow", kind: choice{"master", "copy", Off},
	Help: "What moves to the server that the volume's only writer is connected to. master: after 30 s that server becomes the master. " +
		"copy: after 10 minutes that server also gets a copy, if it has none.",
}, {
	Name: IOPS, Arg: "N", Default: Off, Change: BySet, Late: true, field: "iops", kind: requests{},
	Help: "How many requests per second all clients together may make, such as 2000 or 2k.",
}, {
	Name: Bandwidth, Arg: "SIZE", Default: Off, Change: BySet, Late: true, field: "bandwidth_bytes", kind: rate{},
	Help: "How many bytes per second all clients together may read and write, such as 100MiB or 1Gbit.",
}, {
	Name: HealAfter, Arg: "TIME", Default: "1h; off with servers or image", Change: BySet, field: "heal_after_seconds",
	kind: period{least: time.Second, most: roster.HealAfterMax, example: "30m or 7d", zeroMisleads: true},
	Help: "How long one of the volume's servers may be down or out of sync before another server replaces it, such as 30m.",
}, {
	Name: Tags, Aliases: []string{"tag"}, Arg: "TAGS", Default: Off, Change: BySet, field: "tags", kind: tags{},
	Help: "The tags that a server needs to get a copy of the volume, such as ssd,fast.",
}, {
	Name: Apart, Arg: "LABEL", Default: Off, Change: BySet, field: "apart", kind: placeLabel{},
	Help: "A label of the servers' place, such as zone or rack. No two servers of the volume may have the same value for it.",
}, {
	Name: Backup, Arg: "yes|no", Default: "yes", Change: BySet, field: "backup", kind: yesNo{},
	Help: "Whether the servers back the volume up. With no, its earlier backups are kept.",
}, {
	Name: Label, Arg: "TEXT", Default: Off, Change: BySet, Late: true, field: "label", kind: label{},
	Help: "A note of at most 128 bytes on the volume's purpose. The status, the web page and the metrics show it.",
}, {
	Name: Shared, Default: "no", field: "shared", kind: yesNo{},
	Help: "Several clients may write at once. Use this only with a cluster file system, because any other file system would be corrupted.",
}, {
	Name: Image, Arg: "PATH", Default: "a file in the data directory, on a disk or in the thin pool", field: "image", kind: path{},
	Help: "The path of the file or device that holds the volume's data on each server.",
}}

// Find returns the option with that name or alias, or nil. It ignores case, dashes and underscores.
func Find(name string) *Option {
	same := func(known string) bool { return strings.EqualFold(separators.Replace(known), separators.Replace(name)) }
	for _, o := range All {
		if same(o.Name) || slices.ContainsFunc(o.Aliases, same) {
			return o
		}
	}
	return nil
}

var separators = strings.NewReplacer("_", "", "-", "")

// Flag returns the name of the option's flag, without the leading dashes.
func (o *Option) Flag() string { return strings.ReplaceAll(o.Name, "_", "-") }

// Filter selects options.
type Filter func(*Option) bool

// Any selects every option.
func Any(*Option) bool { return true }

// Settable selects the options that `volume set` stores in a volume.
func Settable(o *Option) bool { return o.Change == BySet }

// Changeable selects the options that `volume set` accepts: those that it stores, and copies, which it turns into
// changes of members.
func Changeable(o *Option) bool { return Settable(o) || o.Name == Copies }

// CheckSettable returns an error that says how the option changes, unless `volume set` changes it.
func (o *Option) CheckSettable() error {
	switch o.Change {
	case BySet:
		return nil
	case Never:
		return fmt.Errorf("%s is fixed when a volume is created", o.Name)
	}
	return fmt.Errorf(`%s is changed by "blockrepl %s"`, o.Name, o.Change)
}

// IsLate selects the options that a clone, import or restore sets only after it has written the volume's content.
func IsLate(o *Option) bool { return o.Late }

// IsEarly selects the options that a clone, import or restore sets before it writes the volume's content.
func IsEarly(o *Option) bool { return !o.Late }

// Except selects all options but the named ones.
func Except(names ...string) Filter {
	return func(o *Option) bool { return !slices.Contains(names, o.Name) }
}

// Names returns the names of the selected options.
func Names(selected Filter) (names []string) {
	for _, o := range All {
		if selected(o) {
			names = append(names, o.Name)
		}
	}
	return names
}
