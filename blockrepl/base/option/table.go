// Package option describes the options of a volume, once. The flags of the commands, `volume set`, [[volume]] tables,
// storage classes, Docker's options, the page's forms, the archive and docs/options.md all come from [All].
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
	Arg     string   // stands for the value in help texts; "" for a switch
	Help    string   // sentences, with an example
	Default string   // a value, or a description if it depends on other options
	Change  Change

	// Late options are set only when a clone, import or restore has filled the volume. Most would keep or slow down
	// the filling, and none is needed for it.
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
	KeepMin   = 64 << 20 // bytes; two of the largest records
	// Below the lowest limits, a single request could wait until its client gives the server up.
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
	Help: "The number of servers that are chosen for copies. Two copies also get a witness.",
}, {
	Name: Servers, Arg: "IDS", Default: "chosen automatically", Change: ByMember, field: "servers", kind: servers{},
	Help: "Each of these servers holds a copy, such as a,b,c. The first is the master.",
}, {
	Name: Witnesses, Aliases: []string{"witness"}, Arg: "IDS", Default: "none", Change: ByMember, field: "witnesses", kind: servers{},
	Help: "These servers vote and hold no data.",
}, {
	Name: Async, Arg: "IDS", Default: "none", Change: ByMember, field: "async", kind: servers{},
	Help: "These servers hold a copy for which no write waits.",
}, {
	Name: OnDegraded, Arg: "POLICY", Default: "majority where three servers vote, else suspend", Change: BySet, field: "on_degraded",
	kind: choice{"suspend", "continue", "majority"},
	Help: "The response to a silent server. suspend: writes wait for it. continue: the master writes alone. " +
		"majority: the others continue while more than half of them answer, and replace a silent master.",
}, {
	Name: Keep, Arg: "SIZE", Default: "4GiB", Change: BySet, field: "keep_bytes", kind: size{},
	Help: "This much of the newest writes is kept for servers that are away. Beyond it they are resynced.",
}, {
	Name: History, Arg: "TIME", Default: Off, Change: BySet, Late: true, field: "history_seconds",
	kind: period{least: historyMin, most: leapYear, example: "30m or 7d", retention: true},
	Help: "The volume can go back to any moment of this period, such as 24h or 7d.",
}, {
	Name: Snapshots, Aliases: []string{"bookmarks"}, Arg: "SCHEDULE", Default: Off, Change: BySet, Late: true, field: "bookmarks", kind: plan{},
	Help: "Snapshots are taken by the clock, and this many are kept, such as hourly:24,daily:7,weekly:4,monthly:12.",
}, {
	Name: ScrubEvery, Arg: "TIME", Default: "30d", Change: BySet, Late: true, field: "scrub_every_seconds",
	kind: period{least: time.Second, most: leapYear, example: "7d", monthsLikely: true},
	Help: "Each copy reads and checks all its data once in this period, such as 7d.",
}, {
	Name: Follow, Arg: "WHAT", Default: "master; off with servers", Change: BySet, field: "follow", kind: choice{"master", "copy", Off},
	Help: "master: the server at which the only writer has stayed for 30 s becomes the master. " +
		"copy: after 10 minutes it also gets a copy, if it has none.",
}, {
	Name: IOPS, Arg: "N", Default: Off, Change: BySet, Late: true, field: "iops", kind: requests{},
	Help: "All clients together may make this many requests per second, such as 2000 or 2k.",
}, {
	Name: Bandwidth, Arg: "SIZE", Default: Off, Change: BySet, Late: true, field: "bandwidth_bytes", kind: rate{},
	Help: "All clients together may read and write this much per second, such as 100MiB or 1Gbit.",
}, {
	Name: HealAfter, Arg: "TIME", Default: "1h; off with servers or image", Change: BySet, field: "heal_after_seconds",
	kind: period{least: time.Second, most: roster.HealAfterMax, example: "30m or 7d", zeroMisleads: true},
	Help: "A member that is away or out of sync for this long is replaced, such as 30m.",
}, {
	Name: Tags, Aliases: []string{"tag"}, Arg: "TAGS", Default: Off, Change: BySet, field: "tags", kind: tags{},
	Help: "Copies go only to servers with all of these tags, such as ssd,fast.",
}, {
	Name: Apart, Arg: "LABEL", Default: Off, Change: BySet, field: "apart", kind: placeLabel{},
	Help: "No two members share this label of place, such as zone or rack.",
}, {
	Name: Backup, Arg: "yes|no", Default: "yes", Change: BySet, field: "backup", kind: yesNo{},
	Help: "no leaves the volume out of the servers' archive. Its earlier backups stay.",
}, {
	Name: Label, Arg: "TEXT", Default: Off, Change: BySet, Late: true, field: "label", kind: label{},
	Help: "A note of at most 128 bytes on the volume's purpose. The status, the page and the metrics show it.",
}, {
	Name: Shared, Default: "no", field: "shared", kind: yesNo{},
	Help: "Any number of clients may write at once. Only cluster file systems survive that.",
}, {
	Name: Image, Arg: "PATH", Default: "a file in the data directory, on a disk or in the thin pool", field: "image", kind: path{},
	Help: "This file or device holds the data, on every server.",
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

// Settable selects the options that `volume set` changes.
func Settable(o *Option) bool { return o.Change == BySet }

// IsLate selects the options that are set after a volume has been filled.
func IsLate(o *Option) bool { return o.Late }

// IsEarly selects the options that a volume needs before it is filled. Servers of 0.3.0 take all of them at its creation.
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
