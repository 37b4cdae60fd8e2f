package commands

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/bench"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip bench: it measures real time, and otherwise only creates, writes and removes a volume
	register("", 220, benchCommand)
}

func benchCommand() *cli.Command {
	return &cli.Command{
		Name:      "bench",
		Usage:     "measure the disks, the links and a scratch volume",
		UsageText: "blockrepl bench [options]",
		Description: `Measures the running cluster. The measurement puts the cluster under full load for about half a
minute, so other volumes are slower meanwhile. The report has three tables:

   disks    how long each journal disk and each image disk takes to write and fsync 4 KiB
   links    the round trip of a small message between each two servers that are connected
   volume   4 KiB writes and reads with 1 and with 32 requests in flight, and 1 MiB writes

The loads run on a new scratch volume, bench-XXXXXXXX, and touch no other volume. The scratch
volume is not backed up. It is deleted at the end, also after Ctrl-C or an error. If the command
is killed, the next run names the scratch volume that was left, and says how to delete it.

The loads run inside the server that is the scratch volume's master. So their figures include
the replication, but neither NBD nor the network to a client. Reads come from the page cache
unless the data written is larger than the server's memory.

EXAMPLES:
   blockrepl bench
   blockrepl bench --servers a,b,c --size 20GiB --time 1m
   blockrepl bench --tags ssd --host host-a --json

EXIT STATUS:
   0 everything was measured   1 an error, or some figures are missing   2 wrong usage
   3 refused, for example for lack of space or of access   6 the server does not answer`,
		Flags: adminFlags(append(optionFlags(choosesScratchServers, nil),
			&cli.StringFlag{Name: "size", Value: "1GiB", Usage: "the `SIZE` of the scratch volume"},
			&cmdline.DurationFlag{DurationFlag: cli.DurationFlag{Name: "time", Value: 5 * time.Second, Usage: "run each of the five loads for `TIME`"}},
			&cli.IntFlag{Name: "requests", Value: bench.RequestsMax, Usage: "end a load early after `N` requests"},
			ignoreSpaceFlag(),
			dryRunFlag(),
		)...),
		Action: adminAction(noArguments, benchCluster),
	}
}

// choosesScratchServers reports whether o is one of the volume options that choose the servers of the benchmark's
// scratch volume.
func choosesScratchServers(o *option.Option) bool {
	return o.Name == option.Copies || o.Name == option.Servers || o.Name == option.Tags
}

// benchReport is the output of `blockrepl bench --json`.
type benchReport struct {
	Disks []client.DiskLatency `json:"disks"`
	Links []client.LinkLatency `json:"links"`

	Volume    string       `json:"volume"` // the scratch volume
	SizeBytes int64        `json:"size_bytes"`
	Servers   []string     `json:"servers"`   // the servers that held a copy of the scratch volume
	LoadsAt   string       `json:"loads_at"`  // the server that ran the loads, or ""
	AtMaster  bool         `json:"at_master"` // LoadsAt was the master of the scratch volume
	Loads     []loadResult `json:"loads"`
	// Missing says which figures could not be measured, and why.
	Missing []string `json:"missing"`
	DryRun  bool     `json:"dry_run,omitempty"`
}

// loadResult is one benchmark workload on the scratch volume, with its result.
type loadResult struct {
	Name string           `json:"name"`
	Load client.BenchLoad `json:"load"`
	client.BenchLoadReport
}

func benchCluster(c *cli.Context, a *client.Client) error {
	a.Passed = nil
	run, err := newBenchRun(c, a)
	if err != nil {
		return err
	}
	ctx, stop := interruptible(c)
	defer stop()
	if err := run.run(ctx); err != nil {
		return err
	}
	show := run.report.show
	if run.report.DryRun {
		show = run.report.showPlan
	}
	if err := output(c, &run.report, show); err != nil {
		return err
	}
	if len(run.report.Missing) > 0 {
		return term.QuietExit(term.ExitError)
	}
	return nil
}

// newBenchRun prepares a benchmark run from the command's flags.
func newBenchRun(c *cli.Context, a *client.Client) (*benchRun, error) {
	run := &benchRun{admin: a, stderr: c.App.ErrWriter, timeout: c.Duration("timeout"), loadTime: c.Duration("time"), requests: c.Int("requests")}
	run.report = benchReport{Disks: []client.DiskLatency{}, Links: []client.LinkLatency{}, Loads: []loadResult{}, Missing: []string{}}
	run.progress = c.App.ErrWriter
	if c.Bool("json") {
		run.progress = term.Remarks(c.App.ErrWriter)
	}
	size, err := config.ParseSize(c.String("size"))
	if err := cmp.Or(err, size.CheckVolume()); err != nil {
		return nil, term.Usagef("bench: --size: %w", err)
	}
	if run.loadTime <= 0 || run.loadTime > bench.TimeMax {
		return nil, term.Usagef("bench: --time %s: want more than 0, up to %s", run.loadTime, units.Period(bench.TimeMax))
	}
	if run.requests < 1 || run.requests > bench.RequestsMax {
		return nil, term.Usagef("bench: --requests %d: want 1 to %d", run.requests, bench.RequestsMax)
	}
	values, err := readOptions(c, choosesScratchServers)
	if err != nil {
		return nil, err
	}
	option.Fill(&run.create, values)
	run.create.SizeBytes = int64(size)
	run.create.IgnoreSpace = c.Bool("ignore-space")
	run.create.DryRun = c.Bool("dry-run")
	run.report.DryRun = run.create.DryRun
	run.create.Label = client.ScratchLabel
	run.create.Backup = new(false)
	// Turn off healing and the option follow, because both could move the scratch volume's master or copies. They then
	// also stay in place if a killed run leaves the volume behind.
	run.create.Follow = option.Off
	run.create.HealAfterSeconds = new(int64(0))
	return run, nil
}

func (r *benchReport) showPlan(w io.Writer) {
	fmt.Fprintf(w, "would create a scratch volume of %s on %s, measure, and delete the volume\n", units.Bytes(r.SizeBytes), strings.Join(r.Servers, " "))
	for _, text := range r.Missing {
		fmt.Fprintln(w, "would be missing: "+text)
	}
}

func (r *benchReport) show(w io.Writer) {
	table := term.NewTable(w)
	table.Row("DISK: 4 KiB write and fsync", "MEDIAN", "99 %", "")
	for _, d := range r.Disks {
		name := d.Server + ": journal"
		if d.Disk != "" {
			name = d.Server + ": images, disk " + d.Disk
		}
		note := d.Path
		if d.Skipped != "" {
			note += "; not measured, because " + d.Skipped
		}
		table.Row(append(latencyCells(name, d.Latency), note)...)
	}
	if len(r.Links) > 0 {
		table.Line("")
		table.Row("LINK: round trip", "MEDIAN", "99 %", "")
	}
	for _, l := range r.Links {
		table.Row(append(latencyCells(l.From+" to "+l.To, l.Latency), "")...)
	}
	if len(r.Loads) > 0 {
		table.Line("")
		table.Row("VOLUME", "MEDIAN", "99 %", "A SECOND")
	}
	for _, l := range r.Loads {
		rate := fmt.Sprintf("%.0f requests, %s", l.RequestsPerSecond, units.Bytes(int64(l.BytesPerSecond)))
		table.Row(append(latencyCells(l.Name, l.Latency), rate)...)
	}
	table.Flush()
	if len(r.Loads) > 0 {
		role := "a slave"
		if r.AtMaster {
			role = "the master"
		}
		fmt.Fprintf(w, "\nThe scratch volume had %s on %s. The loads ran inside server %s, %s,\n", units.Bytes(r.SizeBytes), strings.Join(r.Servers, " "), r.LoadsAt, role)
		fmt.Fprintln(w, "so NBD and the network to a client are not included. Reads may come from the page cache.")
	}
	for _, text := range r.Missing {
		fmt.Fprintln(w, "missing: "+text)
	}
}

func latencyCells(name string, l client.Latency) []string {
	if l.Count == 0 {
		return []string{name, "-", "-"}
	}
	return []string{name, fmt.Sprintf("%.3f ms", l.MedianMilli), fmt.Sprintf("%.3f ms", l.P99Milli)}
}
