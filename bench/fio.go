package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// The units of the client's figures.
const (
	iops, mbps            = "IOPS", "MB/s"
	requests, clientBytes = "requests", "bytes"
	p50, p99, p999        = "µs at p50", "µs at p99", "µs at p99.9"
	p99Ratio, p999Ratio   = "p99 over p50", "p99.9 over p50"
	clientBusy            = "% of the time that fio ran"
)

func nbdEngine(uri string) []string { return []string{"--ioengine=nbd", "--uri=" + uri} }

// fio runs one load. Its options override the defaults here, and those of the engine override both.
func (b *bench) fio(engine []string, options string) figures {
	out := filepath.Join(b.tmp, "fio.json")
	args := []string{
		"fio", "--name=bench", "--output-format=json", "--output=" + out, "--group_reporting=1", "--percentile_list=50:99:99.9",
		"--time_based=1", fmt.Sprintf("--runtime=%.0fms", *seconds*1000), "--norandommap=1", "--randrepeat=1",
		"--refill_buffers=1", // otherwise fio keeps writing the same few buffers
		"--buffer_compress_percentage=50",
	}
	args = slices.Concat(args, strings.Fields(options), engine)
	if slices.Contains(args, "--ioengine=psync") && slices.Contains(args, "--fsync=1") {
		args = append(args, "--fsync=0", "--sync=dsync") // pwrite and fdatasync in one call, so that the latency is that of both
	}
	b.exec(args...)
	return parseFio(must(os.ReadFile(out)))
}

// fioJob is the part of fio's JSON that is used. Either Read or Write has requests.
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

// parseFio reads fio's JSON. fio reports writes and fsyncs separately, so their latency percentiles are added.
// That is exact at the median for similar loads and slightly high in the tail.
func parseFio(text []byte) figures {
	var out struct{ Jobs []fioJob }
	if err := json.Unmarshal(text, &out); err != nil || len(out.Jobs) != 1 {
		failf("read result of fio: %d jobs, want 1; error %v", len(out.Jobs), err)
	}
	j := out.Jobs[0]
	io := slices.MaxFunc([]fioSection{j.Read, j.Write}, func(a, b fioSection) int { return int(a.Requests - b.Requests) })
	if j.Error != 0 || io.Requests == 0 {
		failf("fio: error %d after %.0f requests", j.Error, io.Requests)
	}
	f := figures{iops: io.IOPS, mbps: io.BytesPerSec / 1e6, requests: io.Requests, clientBytes: io.Bytes, clientBusy: j.UsrCPU + j.SysCPU}
	for unit, key := range map[string]string{p50: "50.000000", p99: "99.000000", p999: "99.900000"} {
		f[unit] = (io.Latency.Percentile[key] + j.Sync.Latency.Percentile[key]) / 1e3
	}
	f[p99Ratio], f[p999Ratio] = f[p99]/f[p50], f[p999]/f[p50]
	return f
}
