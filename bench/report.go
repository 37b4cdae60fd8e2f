package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// report writes RESULTS.md and results.svg and prints the two tables that matter.
func (r *Result) report(dir string) {
	check(os.WriteFile(filepath.Join(dir, "RESULTS.md"), []byte(r.markdown()), 0o644))
	check(os.WriteFile(filepath.Join(dir, "results.svg"), []byte(r.svg()), 0o644))
	durable, plain := r.comparisons()
	if len(durable) > 0 {
		fmt.Printf("Durable when acknowledged:\n%s\nAs it is:\n", r.speedTable(durable))
	}
	fmt.Printf("%s\n%s\n", r.speedTable(plain), r.targetTable())
	fmt.Printf("The full report is in %s.\n", dir)
}

const methodText = `See docs/performance.md. A figure is the median of the rounds, ± half their range; a range after a ratio shows the
extremes that the samples allow. The floor uses fio's psync engine at depth 1. The quorum driver compares all copies on reads.

CPU covers all server processes, including work after the last acknowledgement. Disk bytes are all writes to the block device
between a sync before the load and one after it. Peer bytes are the traffic between servers in both directions (not counted for Ceph). The client
bytes of the tree job are the writes to its loop device.
`

// markdown is the whole report.
func (r *Result) markdown() string {
	var b strings.Builder
	p := func(format string, args ...any) { fmt.Fprintf(&b, format, args...) }
	p("# Results\n\nWritten by `%s` (package bench) at %s. Do not edit: run it again.\n\n", r.Command, r.When.Format("2006-01-02 15:04 MST"))
	lastMinute, _, _ := strings.Cut(r.Machine.Load, " ")
	if load, err := strconv.ParseFloat(lastMinute, 64); err == nil && load > float64(r.Machine.Cores)/2 {
		p("**The machine was busy** before this run began (load %.1f on %d cores), so others had a part of every figure. Such a "+
			"run is hard on what needs many processes for one answer. Where the spread is wide, the figure says little.\n\n", load, r.Machine.Cores)
	}
	p("![plot](results.svg)\n\n## Targets\n\nBound: of writes, the most that nbdkit itself would reach in this run if it waited, as a server of ours does, until a log "+
		"of every copy is durable, and all else cost nothing; of reads, the most that the client would reach if it never waited for a server.\n\n%s\n", r.targetTable())
	durable, plain := r.comparisons()
	if len(durable) > 0 {
		p("## Durable writes\n\nEach write is on the disks of all copies when it is acknowledged: the others flush after "+
			"each one, and the floor opens its file with O_DSYNC. Median ±spread ×ratio to nbdkit.\n\n%s\n", r.speedTable(durable))
	}
	p("## Speed\n\nMedian ±spread ×ratio to nbdkit.\n\n%s\n", r.speedTable(plain))
	p("## Special figures\n\n%s\n", r.specialTable())
	p("## Latency\n\n%s\n", r.detailTable("p50 / p99 / p99.9, µs", r.medians(p50, p99, p999)))
	p("## CPU of the servers\n\n%s\n", r.detailTable("µs a request", r.medians(cpuPerRequest)))
	p("%s\n", r.detailTable("seconds a GiB", r.medians(cpuPerGiB)))
	p("%s\n", r.breakdownTable("process", "seconds", func(s *Sample) map[string]float64 { return s.CPUSeconds }))
	p("%s\n", r.detailTable("share of its time that the client ran", r.medians(clientBusy)))
	p("## Memory, disk, wire\n\n%s\n", r.detailTable("MiB resident, largest server", r.medians(func(s *Sample) float64 { return memory(s) / (1 << 20) })))
	p("%s\n", r.detailTable("disk bytes a client byte", r.medians(diskPerByte)))
	p("%s\n", r.detailTable("peer bytes a client byte", r.medians(peerPerByte)))
	if t := r.breakdownTable("server and stage", "mean, µs", func(s *Sample) map[string]float64 { return s.StageMicros }); len(t) > 1 {
		p("## Stages\n\nWhere the time of a request goes in each server, by its own histograms.\n\n%s\n", t)
	}
	if len(r.Problems) > 0 {
		p("## What did not run\n\n")
		for _, text := range r.Problems {
			p("- %s\n", text)
		}
		p("\n")
	}
	p("## Peers\n\n")
	for _, k := range kinds {
		p("- **%s**: %s\n", k.name, k.about)
	}
	p("\n## Method\n\n%s\n## Machine\n\n", methodText)
	m := r.Machine
	p("- %s, %d cores, %d GiB, Linux %s\n- data on: %s\n- volume %d MiB, %d rounds, %g s a load\n- load averages before: %s\n",
		m.CPU, m.Cores, m.MemoryGiB, m.Kernel, r.Place, r.SizeMiB, r.Rounds, r.Seconds, m.Load)
	var versions []string
	for name, v := range m.Versions {
		versions = append(versions, name+": "+v)
	}
	slices.Sort(versions)
	p("- %s\n", strings.Join(versions, "; "))
	return b.String()
}
