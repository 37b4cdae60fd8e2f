package main

import (
	"fmt"
	"os"
	"slices"
)

// job is one load.
type job struct {
	name  string
	about string
	quick bool // runs with -quick
	rw    string
	bs    string
	depth int
	conns int
	fsync bool
	rate  int    // requests a second at most; 0: as fast as it goes
	cpus  string // for the client; "": all
	// incompressible: random data instead of half-compressible.
	incompressible bool
	floor          bool // also runs on the floor peer
}

// jobs are the loads in the order of the tables.
var jobs = []job{
	{name: "randwrite-4k-qd32", about: "4 KiB random write, depth 32", quick: true, rw: "randwrite", bs: "4k", depth: 32},
	{name: "randwrite-4k-qd1", about: "4 KiB random write, depth 1", quick: true, rw: "randwrite", bs: "4k", depth: 1, floor: true},
	{name: "randread-4k-qd32", about: "4 KiB random read, depth 32", quick: true, rw: "randread", bs: "4k", depth: 32},
	{name: "randread-4k-qd1", about: "4 KiB random read, depth 1", rw: "randread", bs: "4k", depth: 1, floor: true},
	{name: "fsync-4k-qd1", about: "4 KiB random write + fsync, depth 1", quick: true, rw: "randwrite", bs: "4k", depth: 1, fsync: true, floor: true},
	{name: "fsync-4k-qd32", about: "4 KiB random write + fsync, depth 32", quick: true, rw: "randwrite", bs: "4k", depth: 32, fsync: true},
	{name: "fsync-1m-qd4", about: "1 MiB sequential write + fsync, depth 4", quick: true, rw: "write", bs: "1m", depth: 4, fsync: true, floor: true},
	{name: "seqwrite-1m-qd4", about: "1 MiB sequential write, depth 4", quick: true, rw: "write", bs: "1m", depth: 4, floor: true},
	{name: "seqread-1m-qd4", about: "1 MiB sequential read, depth 4", quick: true, rw: "read", bs: "1m", depth: 4, floor: true},
	{name: "mixed-4k-qd32", about: "4 KiB random, 70 % read, depth 32", rw: "randrw", bs: "4k", depth: 32},
	{name: "conns4-4k-qd8", about: "4 KiB random write, 4 connections, depth 8 each", rw: "randwrite", bs: "4k", depth: 8, conns: 4},
	{name: "random-4k-qd32", about: "4 KiB random write of incompressible data, depth 32", rw: "randwrite", bs: "4k", depth: 32, incompressible: true},
	{name: treeJob, about: "mkfs, unpack a tree, flush, through nbdfuse", quick: true, floor: true},
}

// treeJob is the load of fs.go; all others use fio.
const treeJob = "tree"

// runRounds starts the peers and runs the jobs on them. The tree job runs after all rounds of the
// others, because it replaces the common content.
func (b *bench) runRounds() {
	chosen := slices.DeleteFunc(slices.Clone(jobs), func(j job) bool { return !b.jobs.MatchString(j.name) || b.quick && !j.quick })
	var peers []*peer
	for _, k := range kinds {
		if len(chosen) > 0 && b.peers.MatchString(k.name) && (k.name != "ceph" || b.ceph) {
			p := &peer{name: k.name, dir: subdir(b.dir)}
			defer p.remove()
			b.attempt("start "+k.name, func() {
				k.start(b, p)
				b.preload(p)
				peers = append(peers, p)
			})
		}
	}
	for _, tree := range []bool{false, true} {
		for round := range b.rounds {
			for _, j := range chosen {
				if tree == (j.name == treeJob) {
					b.runJob(round, j, peers)
				}
			}
		}
	}
}

// runJob runs a job on each peer. A different peer goes first in each round.
func (b *bench) runJob(round int, j job, peers []*peer) {
	fmt.Fprintf(os.Stderr, "round %d/%d  %s\n", round+1, b.rounds, j.name)
	for i := range peers {
		if p := peers[(i+round)%len(peers)]; p.uri != "" || p.file != "" && j.floor || p.engine != nil && j.name != treeJob {
			b.attempt(j.name+" on "+p.name, func() { b.sample(round, j, p) })
		}
	}
}

func (b *bench) sample(round int, j job, p *peer) {
	s := &Sample{Round: round, Job: j.name, Peer: p.name}
	before := b.readStages(p.cluster)
	if j.name == treeJob {
		b.sampleTree(p, s)
	} else {
		b.meter(p, s, func() {
			wait := parallel(len(p.cluster), func(i int) { b.profileServer(p.cluster[i], s) })
			b.runFio(j, p, s)
			check(wait())
		})
	}
	s.StageMicros = b.readStages(p.cluster).since(before)
	b.res.Samples = append(b.res.Samples, *s)
	figure, unit, scale := mainFigure(j)
	fmt.Fprintf(os.Stderr, "  %-12s %9s %s  CPU %.2f s\n", p.name, compact(figure(s)/scale), unit, s.cpu())
}
