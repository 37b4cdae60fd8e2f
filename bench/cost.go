package main

import (
	"os"
	"regexp"
	"strconv"
	"syscall"

	"github.com/prometheus/procfs"
	"github.com/prometheus/procfs/blockdevice"
	"golang.org/x/sys/unix"
)

// The units of the figures that say what a load costs the servers.
const (
	cpuPerRequest, cpuPerMiB  = "µs of CPU a request", "ms of CPU a MiB"
	diskPerByte, slavePerByte = "disk bytes a client byte", "bytes a slave and client byte"
	resident, peakMemory      = "MiB in the largest server", "MiB at the peak"
)

// withCost runs load, and adds to its figures the CPU time, memory, disk writes and network traffic that it cost all
// servers of p. That includes the work that the servers do after the last reply.
func (b *bench) withCost(p *peer, load func() figures) figures {
	disk := b.diskBytes()
	sent := b.exchanged(p, socketBytes)
	cpu := cpuSeconds(p.procs...)
	f := load()
	p.cluster.settle()
	cpu = cpuSeconds(p.procs...) - cpu
	f[cpuPerMiB] = cpu * 1e3 / (f[clientBytes] / (1 << 20))
	if f[requests] > 0 { // the job "tree" does not count requests
		f[cpuPerRequest] = cpu * 1e6 / f[requests]
	}
	for _, proc := range p.procs {
		f[resident] = max(f[resident], mib(proc.memory().VmRSS))
	}
	f[diskPerByte] = (b.diskBytes() - disk) / f[clientBytes]
	if len(p.links) > 1 {
		sent = max(0, b.exchanged(p, socketBytes)-sent) // the difference can be negative, because a new socket counts from 0
		f[slavePerByte] = sent / float64(len(p.procs)-1) / f[clientBytes]
	}
	return f
}

func cpuSeconds(procs ...*process) (sum float64) {
	for _, p := range procs {
		sum += must(must(procfs.NewProc(p.Pid)).Stat()).CPUTime()
	}
	return sum
}

func (p *process) memory() procfs.ProcStatus { return must(must(procfs.NewProc(p.Pid)).NewStatus()) }

func mib(bytes uint64) float64 { return float64(bytes) / (1 << 20) }

var socketBytes = regexp.MustCompile(`bytes_(?:sent|received):(\d+)`)

// exchanged sums a counter, socketBytes or socketPackets, over both directions of the connections between the servers
// of p. It reads only the accepting sockets, so that nothing counts twice.
func (b *bench) exchanged(p *peer, counter *regexp.Regexp) (sum float64) {
	for _, addr := range p.links {
		for _, m := range counter.FindAllStringSubmatch(b.exec("ss", "-tinH", "src", addr), -1) {
			sum += must(strconv.ParseFloat(m[1], 64))
		}
	}
	return sum
}

// diskBytes returns the bytes written so far to the device of the servers' file system. It flushes the file system
// first, so that the writes of one load are not charged to the next.
func (b *bench) diskBytes() float64 {
	b.exec("sync", "-f", b.dir)
	return written(stat(b.dir).Dev)
}

func stat(path string) *syscall.Stat_t { return must(os.Stat(path)).Sys().(*syscall.Stat_t) }

// written returns the bytes written to a block device, or 0 for another kind of device.
func written(device uint64) float64 {
	for _, d := range must(must(blockdevice.NewDefaultFS()).ProcDiskstats()) {
		if unix.Mkdev(d.MajorNumber, d.MinorNumber) == device {
			return float64(d.WriteSectors * 512)
		}
	}
	return 0
}
