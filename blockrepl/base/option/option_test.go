package option

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

func read(word string) (Input, error) {
	var in Input
	name, text, _ := strings.Cut(word, "=")
	err := in.Add(name, text)
	return in, err
}

func TestValuesAreReadAsPeopleTypeThem(t *testing.T) {
	for want, spellings := range map[string][]string{
		"iops=off":                    {"iops=OFF", "iops=0", "IOPS=none", "iops= unlimited "},
		"iops=2000":                   {"iops=2k", "iops=2K", "iops=2,000", "iops=2_000", "iops=2 000", "iops=2000/s", "iops=2k IOPS"},
		"iops=1500":                   {"iops=1.5k"},
		"bandwidth=100MiB/s":          {"bandwidth=100MiB", "bandwidth=100m", "bandwidth=100 MiB/sec", "bandwidth=100MiBps", "bandwidth=800Mibit", "bandwidth=104857600"},
		"bandwidth=125000000B/s":      {"bandwidth=1Gbit", "bandwidth=1 Gbps", "bandwidth=1gbit/s"},
		"bandwidth=100000256B/s":      {"bandwidth=100MB", "bandwidth=100mb", "bandwidth=100MBps"},
		"bandwidth=off":               {"bandwidth=Off", "bandwidth=0", "bandwidth=0MiB"},
		"snapshots=hourly:24,daily:7": {"snapshots=hourly:24, daily:7", "bookmarks=Daily:7 Hourly:24", "snapshots=hourly = 24; daily = 7,"},
		"snapshots=off":               {"bookmarks=OFF"},
		"history=7d":                  {"history=1w", "history=7D", "history=168h", "history=7 days", "history=1 Week"},
		"history=36h":                 {"history=1d12h", "history=1d 12h", "history=1.5d"},
		"history=10min":               {"history=10 minutes", "history=600s"},
		"history=15m":                 {"history=15min"},
		"history=off":                 {"history=0", "history=0d", "history=false"},
		"scrub_every=30d":             {"scrub-every=1mo", "scrubEvery=1 month"},
		"scrub_every=30m":             {"scrub_every=30min", "scrub_every=1800s"},
		"heal_after=1h30m":            {"heal_after=90m"},
		"heal_after=off":              {"heal_after=never", "heal_after=unlimited"},
		"tags=fast,ssd":               {"tag=ssd, fast", "tags=ssd fast ssd,"},
		"apart=off":                   {"apart=OFF"},
		"witnesses=w,v":               {"witness=w, v"},
		"on_degraded=majority":        {"on-degraded=Majority"},
		"follow=off":                  {"follow=no"},
		"keep=1GiB":                   {"keep=1g"},
		"shared=yes":                  {"shared=1", "shared=True"},
		"label=off":                   {"label="},
		"label=a=b, c":                nil,
	} {
		for _, word := range append(spellings, want) {
			in, err := read(word)
			if got := strings.Join(in.Values.Words(), " "); got != want || err != nil || in.Warnings != nil {
				t.Errorf("%s: got %s, %q, %v; want %s", word, got, in.Warnings, err, want)
			}
		}
	}
}

func TestSlipsAreReadLiterallyWithAWarning(t *testing.T) {
	for word, want := range map[string]string{
		"scrub_every=1m":    "scrub_every 1m: scrub_every=1m is read as 1 minute; for 1 month type 30d",
		"bandwidth=100Mb":   "bandwidth 100000256B/s: bandwidth=100Mb is read as 100MB/s (95.4 MiB/s), in bytes; for bits type 100Mbit",
		"bandwidth=1 Gib/s": "bandwidth 1GiB/s: bandwidth=1 Gib/s is read as 1 GiB/s (1 GiB/s), in bytes; for bits type 1Gibit",
		"history=unlimited": "history 366d: history=unlimited is read as 366d, the longest time",
		"tags=none":         "tags none: tags=none is read as the name of a tag that the servers must have; for no restriction type off",
		"apart=no":          "apart no: apart=no is read as the name of a label that the servers must have; for no restriction type off",
		"heal_after=0":      "heal_after off: heal_after=0 is read as off (never), not as at once; the shortest time is 1s",
	} {
		in, err := read(word)
		if got := fmt.Sprintf("%v: %s", in.Values, strings.Join(in.Warnings, "|")); got != want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", word, got, err, want)
		}
	}
}

func TestInvalidValuesAreRefusedByName(t *testing.T) {
	for _, word := range strings.Fields(`iops= iops=9 iops=-5 iops=100000001 iops=20.000 iops=2,5k iops=20,00 bandwidth= bandwidth=512KiB bandwidth=100
		bandwidth=2TiB bandwidth=1Mbit history= history=1 history=5m history=10m history=12M history=400d history=-1h history=day history=1d12 history=9999999999999y
		heal_after=366d scrub_every=500ms snapshots= snapshots=daily snapshots=yearly:1 snapshots=daily:1,daily:2 snapshots=daily:501 copies=0 copies=8
		group= group=a:b tags= tags=a/b apart=zone,rack apart= servers= on_degraded=off follow=on follow=unlimited snapshots=unlimited keep=unlimited keep=0 keep=1MiB shared=perhaps image=disk.img label=` + "\x1b") {
		name, _, _ := strings.Cut(word, "=")
		if in, err := read(word); err == nil || !strings.HasPrefix(err.Error(), name+" ") {
			t.Errorf("%q: got %v, %v; want an error that begins with the name", word, in.Values, err)
		}
	}
	in, _ := read("bookmarks=daily:7")
	if err := in.Add("snapshots", "off"); err == nil {
		t.Error("an option was accepted under both its names")
	}
	for _, q := range []client.SetRequest{{HistorySeconds: new(int64(1 << 62))}, {HealAfterSeconds: new(int64(-1))}, {KeepBytes: -1}, {IOPS: new(int64(1))}} {
		if v := Of(&q); v.Check() == nil {
			t.Errorf("the request %v is accepted", v)
		}
	}
}

func TestListsThatAShellHasSplitAreJoined(t *testing.T) {
	got := JoinLists(strings.Fields("snapshots=hourly:24, daily:7, weekly:4 tags=ssd, iops=2k shared"))
	if want := []string{"snapshots=hourly:24,daily:7,weekly:4", "tags=ssd,", "iops=2k", "shared"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// samples has a value other than the default for every option.
var samples = Values{Copies: "2", Tags: "fast,ssd", Apart: "zone", Servers: "b,a", Witnesses: "w", Async: "d", OnDegraded: "continue", HealAfter: "30m", Follow: "copy",
	Keep: "1GiB", History: "24h", Snapshots: "daily:7", Group: "vm1", ScrubEvery: "7d", IOPS: "2000", Bandwidth: "100MiB/s", Backup: "no", Label: "team a/db", Shared: "yes", Image: "/dev/x"}

func TestEveryOptionPassesThroughRequests(t *testing.T) {
	if len(samples) != len(All) || samples.Check() != nil || CopiesMax != replica.MembersMax {
		t.Fatalf("%d samples for %d options: %v", len(samples), len(All), samples.Check())
	}
	var create client.CreateRequest
	if rest := Fill(&create, samples); rest != nil || !maps.Equal(Of(&create), samples) {
		t.Errorf("create: got %v, and %v is left", Of(&create), rest)
	}
	if got, want := Of(new(samples.Set())), samples.Only(Settable); !maps.Equal(got, want) {
		t.Errorf("set: got %v, want %v", got, want)
	}
	var clone client.CloneRequest
	if rest := Fill(&clone, samples); !maps.Equal(Of(&clone).With(rest), samples) {
		t.Errorf("clone: got %v and %v", Of(&clone), rest)
	}
}

func TestEveryOptionPassesThroughARoster(t *testing.T) {
	var r roster.Roster
	off := Values{Keep: "4GiB", OnDegraded: "suspend", ScrubEvery: "30d", Backup: "yes"}
	for _, name := range []string{Tags, Apart, HealAfter, Follow, History, Snapshots, IOPS, Bandwidth, Label, Group} {
		off[name] = Off
	}
	for _, want := range []Values{samples.Only(Settable), off} {
		s := want.Stored()
		r.Options = roster.Options{OnDegraded: s.OnDegraded, Keep: s.Keep, Settings: r.Settings.Apply(s.Settings)}
		r.Placement = roster.Placement{HealAfter: *s.HealAfter, Tags: *s.Tags, Apart: *s.Apart}
		report := Report(&r)
		report.HistorySeconds = new(int64(s.History.Seconds()))
		if got := OfReport(&report); !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
	if r.Settings != "" {
		t.Errorf("the defaults are stored as %q", r.Settings)
	}
}

var rewrite = flag.Bool("rewrite", false, "write the table in docs/volumes/options.md")

func TestManualHasTheTable(t *testing.T) {
	const page, head = "../../../docs/volumes/options.md", "| option | meaning | default | changed by |\n|---|---|---|---|\n"
	table := head
	for _, o := range All {
		name, change := "`"+o.Name+"`", "nothing"
		if o.Aliases != nil {
			name += " (also `" + strings.Join(o.Aliases, "`, `") + "`)"
		}
		if Changeable(o) {
			change = "`" + string(BySet) + "`"
		} else if o.Change != Never {
			change = "`" + string(o.Change) + "`"
		}
		table += "| " + strings.Join([]string{name, o.Help, o.Default, change}, " | ") + " |\n"
	}
	text, err := os.ReadFile(page)
	before, rest, found := strings.Cut(string(text), head)
	_, after, _ := strings.Cut(rest, "\n\n")
	if err != nil || !found {
		t.Fatalf("%s has no table: %v", page, err)
	}
	want := []byte(before + table + "\n" + after)
	if *rewrite {
		err = os.WriteFile(page, want, 0o644)
	} else if !slices.Equal(text, want) {
		t.Errorf("%s is out of date; type: go test ./blockrepl/base/option -rewrite", page)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Bug: a volume with one copy that was restored with three kept suspend, which nobody had chosen.
func TestDescriptionOmitsAPolicyThatNobodyChose(t *testing.T) {
	byDefault := roster.Roster{Options: roster.Options{}.WithDefaultPolicy(1)}
	if got := Described(&byDefault, false, 0)[OnDegraded]; got != "" {
		t.Errorf("got %q, want none", got)
	}
	changed := byDefault // as a server of 0.6.0 changes the policy
	changed.OnDegraded = roster.Continue
	if got := Described(&changed, false, 0)[OnDegraded]; got != "continue" {
		t.Errorf("got %q, want continue", got)
	}
}
