package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The job names and units in the results of the benchmark part "idle".
const (
	oneVolume, manyVolumes, kernelClient = "one idle volume", "many idle volumes", "a file system on attach"

	pause                  = "s of pause when the master hangs"
	cpuOfOne, packetsOfOne = "× the CPU with one", "× the packets with one"
)

// idle measures the cost of idle volumes, and a client's pause when its master hangs, with the default timers.
func (b *bench) idle() {
	b.use(inMemory)
	s := b.newSite(3, true)
	defer s.all().remove()
	s.all().useTLS()
	s.start()
	s.create("vol0", 16<<20)
	s.door.probe("vol0?client=bench", writeBlock)
	cpu, packets := s.idleCost()
	s.hangs(oneVolume)
	for i := 1; i < *idleVolumes; i++ {
		must(s.servers[0].api.Create(b.requestContext(), volumeName(i), client.CreateRequest{SizeBytes: 16 << 20, Servers: []string{"a", "b", "c"}, IgnoreSpace: true}))
		s.servers[0].probe(volumeName(i), func(c conn) { c.write(0, slices.Repeat([]byte{1}, blockSize)) })
	}
	moreCPU, morePackets := s.idleCost()
	b.record(manyVolumes, figures{"volumes": float64(*idleVolumes), cpuOfOne: moreCPU / cpu, packetsOfOne: morePackets / packets})
	s.hangs(manyVolumes)
	s.all().kill()
	b.kernelPause()
}

// idleCost waits for the volumes to quiesce, and then returns the CPU seconds and the packets that the servers use in a
// fixed period.
func (s *site) idleCost() (cpu, packets float64) {
	procs := s.servers.asPeer().procs
	all := s.all().asPeer()
	rest := time.Duration(20 * *seconds * float64(time.Second))
	time.Sleep(rest)
	cpu = cpuSeconds(procs...)
	packets = s.exchanged(all, socketPackets)
	time.Sleep(rest)
	// Neither result may be 0, because the caller divides by them.
	return max(cpuSeconds(procs...)-cpu, 0.01), max(s.exchanged(all, socketPackets)-packets, 1)
}

var socketPackets = regexp.MustCompile(`\bsegs_(?:out|in):(\d+)`)

// falseAlarmMax is the default peer_timeout. The benchmark keeps the master stopped for that long. If the master
// returned sooner, the other servers would count a false alarm, and wait longer for it in the next round.
const falseAlarmMax = 2 * time.Second

// hangs stops the master of vol0 with SIGSTOP, and records how long the next write through the door (proxy) takes.
func (s *site) hangs(job string) {
	for range *rounds {
		for _, server := range s.servers {
			server.await("healthy", healthy)
		}
		status := must(s.servers[0].api.Status(s.requestContext()))
		master := s.servers[slices.IndexFunc(s.servers, func(m *server) bool { return m.id == status.Volume("vol0").Master })]
		c := s.door.open("vol0?client=bench")
		c.write(0, slices.Repeat([]byte{1}, blockSize))
		check(master.proc.Signal(syscall.SIGSTOP))
		for must(must(procfs.NewProc(master.proc.Pid)).Stat()).State != "T" { // until its state is T (stopped), the master may still answer
			master.proc.checkRunning()
		}
		s.record(job, figures{pause: timed(func() { c.write(0, slices.Repeat([]byte{2}, blockSize)) })})
		time.Sleep(falseAlarmMax)
		check(master.proc.Signal(syscall.SIGCONT))
		c.Conn.Close()
		time.Sleep(time.Second) // give the old master time to notice the failover
	}
}

var kernelPauses = regexp.MustCompile(`stop of \w+: (\S+)`)

// kernelPause records how long a mounted file system stalls when its master hangs. It takes the figures from the output
// of TestKernelClientPauses, which mounts a volume in a real kernel.
func (b *bench) kernelPause() {
	root := filepath.Dir(must(output(context.Background(), "go", "env", "GOMOD")))
	if _, err := os.Stat(root + "/bin/kernel/new"); err != nil {
		fmt.Fprintln(os.Stderr, "the pause of a file system is left out; `make uml` fetches its kernel")
		return
	}
	out := b.exec("env", fmt.Sprint("BLOCKREPL_FAILOVERS=", *rounds), "go", "test", "-count=1", "-v", root+"/cmd/blockrepl/e2e", "-run", "TestKernelClientPauses/stop")
	for _, m := range kernelPauses.FindAllStringSubmatch(out, -1) {
		b.record(kernelClient, figures{pause: must(time.ParseDuration(m[1])).Seconds()})
	}
}

func (r *result) idleTable() string {
	many := func(unit string) string { return r.figure(manyVolumes, "", unit) }
	return fmt.Sprintf("With default timers, a client waits %s s at a door, %s s among %s volumes, and %s s on `attach` without a door.\n"+
		"That many idle volumes cost %s times the CPU of one, and %s times its packets.\n\n",
		r.figure(oneVolume, "", pause), many(pause), many("volumes"), cmp.Or(r.figure(kernelClient, "", pause), "(not measured)"), many(cpuOfOne), many(packetsOfOne))
}
