package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// The units of the figures that fio measures at the client.
const (
	iops, mbps            = "IOPS", "MB/s"
	requests, clientBytes = "requests", "bytes"
	p50, p99, p999        = "µs at p50", "µs at p99", "µs at p99.9"
	p99Ratio, p999Ratio   = "p99 over p50", "p99.9 over p50"
	clientBusy            = "% of the time that fio ran"
)

func nbdEngine(uri string) []string { return []string{"--ioengine=nbd", "--uri=" + uri} }

// fioLoad is one job for fio. Its options override the defaults in fioAll, and its engine options override both.
type fioLoad struct {
	engine  []string
	options string
}

// fio runs one load.
func (b *bench) fio(engine []string, options string) figures {
	return b.fioAll(fioLoad{engine, options})[0]
}

// fioAll runs loads at the same time.
func (b *bench) fioAll(loads ...fioLoad) []figures {
	out := filepath.Join(b.tmp, "fio.json")
	args := []string{"fio", "--output-format=json", "--output=" + out, "--eta=never"}
	for _, l := range loads {
		job := slices.Concat([]string{
			"--name=bench", "--new_group=1", "--group_reporting=1", "--percentile_list=50:99:99.9",
			"--time_based=1", fmt.Sprintf("--runtime=%.0fms", *seconds*1000), "--norandommap=1", "--randrepeat=1",
			"--refill_buffers=1", // otherwise fio keeps writing the same few buffers
			"--buffer_compress_percentage=50",
		}, strings.Fields(l.options), l.engine)
		if slices.Contains(job, "--ioengine=psync") && slices.Contains(job, "--fsync=1") {
			job = append(job, "--fsync=0", "--sync=dsync") // write and sync in one call, so that the latency includes both
		}
		args = append(args, job...)
	}
	b.exec(args...)
	return parseFio(must(os.ReadFile(out)), len(loads))
}

// fioJob is the part of fio's JSON that is used.
type fioJob struct {
	Error       int
	UsrCPU      float64 `json:"usr_cpu"`
	SysCPU      float64 `json:"sys_cpu"`
	Read, Write fioSection
	Sync        struct {
		Latency fioLatency `json:"lat_ns"`
	}
}

type fioSection struct {
	IOPS        float64
	Requests    float64    `json:"total_ios"`
	Bytes       float64    `json:"io_bytes"`
	BytesPerSec float64    `json:"bw_bytes"`
	Latency     fioLatency `json:"clat_ns"`
}

type fioLatency struct{ Percentile map[string]float64 }

// parseFio returns the figures of each job in fio's JSON output. It aborts unless the output has the expected number of
// jobs.
func parseFio(text []byte, jobs int) (all []figures) {
	var out struct{ Jobs []fioJob }
	if err := json.Unmarshal(text, &out); err != nil || len(out.Jobs) != jobs {
		failf("read result of fio: %d jobs, want %d; error %v", len(out.Jobs), jobs, err)
	}
	for _, j := range out.Jobs {
		all = append(all, j.figures())
	}
	return all
}

// figures sums the job's reads and writes, and takes the latency from whichever of the two is more frequent. fio
// reports fsyncs separately, so each fsync percentile is added to that latency. The sum is exact at the median for
// similar loads and slightly high in the tail.
func (j *fioJob) figures() figures {
	io := j.Read
	other := j.Write
	if io.Requests < other.Requests {
		io, other = other, io
	}
	if j.Error != 0 || io.Requests == 0 {
		failf("fio: error %d after %.0f requests", j.Error, io.Requests)
	}
	f := figures{iops: io.IOPS + other.IOPS, mbps: (io.BytesPerSec + other.BytesPerSec) / 1e6, requests: io.Requests + other.Requests,
		clientBytes: io.Bytes + other.Bytes, clientBusy: j.UsrCPU + j.SysCPU}
	for unit, key := range map[string]string{p50: "50.000000", p99: "99.000000", p999: "99.900000"} {
		f[unit] = (io.Latency.Percentile[key] + j.Sync.Latency.Percentile[key]) / 1e3
	}
	f[p99Ratio], f[p999Ratio] = f[p99]/f[p50], f[p999]/f[p50]
	return f
}
