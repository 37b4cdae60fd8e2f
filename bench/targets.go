package main

// target is one performance goal of the project.
type target struct {
	job, peer, unit string
	rule            string // "≥" or "≤"
	goal            float64
	times           string // if set, the goal is a multiple of this peer's figure; "a or b" means the higher one
}

// aim is a performance target that the manual shows, with the text of its row.
type aim struct {
	text string
	target
}

// pathAims are the goals relative to bench/floor, a minimal replicator. They use the figures without TLS, because
// bench/floor has no TLS.
var pathAims = []aim{
	{"4 KiB writes at depth 1, without TLS", target{writeLone.name, withoutTLS, iops, "≥", 0.93, floor}},
	{"their p99", target{writeLone.name, withoutTLS, p99, "≤", 1.5, floor}},
	{"4 KiB writes at depth 32, without TLS", target{writeDeep.name, withoutTLS, iops, "≥", 0.85, floor}},
}

// neighbourAims are the goals for a quiet volume beside a busy one. Their job is empty, because they apply to each of
// busyLoads.
var neighbourAims = []aim{
	{"the quiet one keeps", target{"", quietBeside, iops, "≥", 0.25, quietAlone}},
	{"its p99, µs", target{"", quietBeside, p99, "≤", 5000, ""}},
	{"the busy one keeps", target{"", busyBeside, iops, "≥", 0.25, busyAlone}},
}

var recoveryAims = []aim{
	{"a new copy, in times that `nbdcopy` needs for the same bytes", target{newCopy, "", ofNbdcopy, "≤", 2.5, ""}},
	{"its speed beside 100 small writes a second to another volume, of its own alone", target{newCopy, "", besideLight, "≥", 0.8, ""}},
	{"the same beside a steady writer", target{newCopy, "", besideSteady, "≥", 0.4, ""}},
	{"that writer keeps, of its rate", target{newCopy, "", writerKeeps, "≥", 0.5, ""}},
	{"a restore of three copies, in times that `nbdcopy` needs", target{restoreOfThree, "", ofNbdcopy, "≤", 7, ""}},
	{"its speed beside 100 small writes a second", target{restoreOfThree, "", besideLight, "≥", 0.8, ""}},
	{"the same beside a steady writer", target{restoreOfThree, "", besideSteady, "≥", 0.4, ""}},
	{"that writer keeps", target{restoreOfThree, "", writerKeeps, "≥", 0.5, ""}},
	{"a new copy of ten times the size on a disk, in times `nbdcopy`", target{newCopy + largeOnDisk, "", ofNbdcopy, "≤", 2.5, ""}},
	{"a restore of three such copies, the same", target{restoreOfThree + largeOnDisk, "", ofNbdcopy, "≤", 7, ""}},
	{"a restore of three copies on cold memory, in times `nbdcopy`", target{restoreOfThree + onColdMemory, "", ofNbdcopy, "≤", 7, ""}},
	{"its speed beside 100 small writes a second", target{restoreOfThree + onColdMemory, "", besideLight, "≥", 0.8, ""}},
}

var idleAims = []aim{
	{"a client's pause when its master hangs, in seconds", target{oneVolume, "", pause, "≤", 1, ""}},
	{"the same among 500 volumes", target{manyVolumes, "", pause, "≤", 1, ""}},
	{"the same for a file system on `attach` without a door", target{kernelClient, "", pause, "≤", 2, ""}},
	{"CPU of a server with 500 idle volumes, in times that with one", target{manyVolumes, "", cpuOfOne, "≤", 2, ""}},
	{"packets, the same", target{manyVolumes, "", packetsOfOne, "≤", 3, ""}},
}

var storeAims = []aim{
	{"large writes to four slow disks", target{writeLarge.name, fourDisks, mbps, "≥", 3.5, oneDisk}},
	{"small writes to them", target{writeDeep.name, fourDisks, mbps, "≥", 3.5, oneDisk}},
	{"memory with twelve disks", target{twelveVolumes, twelveDisks, peakMemory, "≤", 1.5, oneDisk}},
	{"bytes to all disks for each byte of large writes", target{writeLarge.name, fourDisks, toAll, "≤", 1.1, ""}},
	{"bytes to the system disk, the same", target{writeLarge.name, fourDisks, toSystem, "≤", 0.01, ""}},
	{"the same for small writes after a snapshot", target{writeDeep.name + withSnapshot, fourDisks, toSystem, "≤", 0.01, ""}},
}

// targets are the performance goals of the benchmark parts that the manual does not show.
var targets = []target{
	{"randwrite-4k-qd32", "blockrepl-3", iops, "≥", 0.45, "nbdkit"},
	{"randwrite-4k-qd32", "blockrepl-3", iops, "≥", 8, "quorum"},
	{"randwrite-4k-qd1", "blockrepl-3", iops, "≥", 0.22, "nbdkit"},
	{"randwrite-4k-qd1", "blockrepl-3", iops, "≥", 1.3, "quorum"},
	{"randwrite-4k-qd32", "blockrepl-1", iops, "≥", 0.9, "nbdkit"},
	{"randwrite-4k-qd1", "blockrepl-1", iops, "≥", 0.7, "nbdkit"},
	{"seqwrite-1m-qd4", "blockrepl-1", mbps, "≥", 0.3, "nbdkit"},
	{"seqwrite-1m-qd4", "blockrepl-1", cpuPerMiB, "≤", 1, ""},
	{"seqwrite-1m-qd4", "blockrepl-3", mbps, "≥", 0.12, "nbdkit"},
	{"seqwrite-1m-qd4", "blockrepl-3", mbps, "≥", 3, "quorum"},
	{"randread-4k-qd32", "blockrepl-1", iops, "≥", 1.2, "nbdkit or qemu-nbd"},
	{"seqread-1m-qd4", "blockrepl-1", mbps, "≥", 1.2, "nbdkit or qemu-nbd"},
	{"random-4k-qd32", "blockrepl-1", diskPerByte, "≤", 2.25, ""},
	{"randwrite-4k-qd32", "blockrepl-1", diskPerByte, "≤", 1.7, ""},
	{treeJob, "blockrepl-3", slavePerByte, "≤", 0.6, ""},
	{"catch-up", "", ofBareCopy, "≥", 0.6, ""},
	{"resync", "", ofBareCopy, "≥", 0.6, ""},
	{"failover", "", "s", "≤", 0.5, ""},
	{"start after a crash with 4 GiB", "", "s", "≤", 2, ""},
	{"far copy", "", latencyRatio, "≤", 1.05, ""},
	{"fresh snapshot, servers: 2", "", rateRatio, "≥", 0.8, ""},
	{"fresh snapshot, servers: 1", "", rateRatio, "≥", 0.5, ""},
	{"checksums, 1 GiB: 4 KiB writes", "", rateRatio, "≥", 0.9, ""},
	{"checksums, 1 GiB: 4 KiB reads", "", rateRatio, "≥", 0.95, ""},
	{"checksums, 1 GiB: 1 MiB reads", "", rateRatio, "≥", 0.95, ""},
	{"checksums, thin 1 TiB: 4 KiB writes", "", rateRatio, "≥", 0.9, ""},
	{"checksums, thin 1 TiB: 4 KiB reads", "", rateRatio, "≥", 0.95, ""},
	{"1 TiB volume", "", peakMemory, "≤", 400, ""},
}

// diskTargets are judged only with BENCH_DIR or BENCH_JOURNAL, since an fsync in memory is nearly free.
var diskTargets = []target{
	{"fsync-4k-qd1", "blockrepl-3", p50, "≤", 2, "file"},
	{"fsync-4k-qd32", "blockrepl-3", iops, "≥", 8, "file"},
	{"randwrite-4k-qd32", "blockrepl-3", p99Ratio, "≤", 4, ""},
	{"randwrite-4k-qd32", "blockrepl-3", p999Ratio, "≤", 10, ""},
}
