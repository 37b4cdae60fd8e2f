package main

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// meter runs a load and records in s what it cost the peer's servers, including the work that they
// do after the last reply.
func (b *bench) meter(p *peer, s *Sample, load func()) {
	s.CPUSeconds, s.MemoryBytes = map[string]float64{}, map[string]int64{}
	disk, sent := b.diskBytes(), b.peerBytes(p)
	for _, proc := range p.procs {
		s.CPUSeconds[proc.role] = -proc.cpuSeconds()
	}
	load()
	p.cluster.settle()
	for _, proc := range p.procs {
		s.CPUSeconds[proc.role] += proc.cpuSeconds()
		s.MemoryBytes[proc.role] = proc.memory("VmRSS")
	}
	s.DiskBytes = b.diskBytes() - disk
	s.PeerBytes = max(0, b.peerBytes(p)-sent) // a reconnected link counts from 0
}

func (p *process) cpuSeconds() float64 {
	return parseCPU(readFile(fmt.Sprintf("/proc/%d/stat", p.Pid)))
}

// parseCPU adds the user and system time of /proc/PID/stat, which counts in hundredths of a second.
// The command name may contain anything, so fields are counted from its closing parenthesis.
func parseCPU(stat string) float64 {
	stat = stat[strings.LastIndexByte(stat, ')')+1:]
	return float64(number(stat, 11)+number(stat, 12)) / 100
}

// memory returns a field of /proc/PID/status in bytes.
func (p *process) memory(field string) int64 {
	return number(procField(fmt.Sprintf("/proc/%d/status", p.Pid), field), 0) << 10
}

// peerBytes returns the traffic between a peer's servers. It reads only the accepting sockets, so that
// each byte counts once.
func (b *bench) peerBytes(p *peer) (sum int64) {
	for _, port := range p.peerPorts {
		sum += sumSocketBytes(b.exec("ss", "-tinH", "sport = :"+port))
	}
	return sum
}

func sumSocketBytes(ss string) (sum int64) {
	for _, m := range regexp.MustCompile(`bytes_(?:sent|received):(\d+)`).FindAllStringSubmatch(ss, -1) {
		sum += number(m[1], 0)
	}
	return sum
}

// diskBytes flushes the servers' file system, so that no load pays for the one before, and returns
// the bytes written to its device. It returns 0 for a file system without a device.
func (b *bench) diskBytes() int64 {
	b.exec("sync", "-f", b.dir)
	var st unix.Stat_t
	check(unix.Stat(b.dir, &st))
	device := fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev))
	if _, err := os.Stat(device); err != nil {
		return 0
	}
	return deviceWritten(device)
}

func deviceWritten(sysDir string) int64 { return number(readFile(sysDir+"/stat"), 6) * 512 }

// number parses field i of text.
func number(text string, i int) int64 {
	fields := strings.Fields(text)
	if i >= len(fields) {
		check(fmt.Errorf("no field %d in %q", i, text))
	}
	return must(strconv.ParseInt(fields[i], 10, 64))
}

// procField returns the value of the line "name: value" in a file, or "".
func procField(path, name string) string {
	for line := range strings.Lines(readFile(path)) {
		if key, value, _ := strings.Cut(line, ":"); strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return ""
}
