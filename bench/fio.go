package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
)

// fioArgs returns the command line of a job. fio forks one process per connection.
func (b *bench) fioArgs(j job, p *peer, out string) []string {
	args := []string{
		"fio", "--name=" + j.name, "--output-format=json", "--output=" + out,
		"--rw=" + j.rw, "--bs=" + j.bs, "--rwmixread=70", "--norandommap=1", "--randrepeat=1",
		"--time_based=1", fmt.Sprintf("--runtime=%.0fms", b.seconds*1000),
		"--numjobs=" + strconv.Itoa(max(1, j.conns)), "--group_reporting=1",
		"--percentile_list=50:99:99.9",
		"--refill_buffers=1", // otherwise fio keeps writing the same few buffers
	}
	if j.rw == "randrw" {
		args = append(args, "--unified_rw_reporting=1") // in other jobs this would count the fsyncs
	}
	if j.rate > 0 {
		args = append(args, "--rate_iops="+strconv.Itoa(j.rate))
	}
	if !j.incompressible {
		args = append(args, "--buffer_compress_percentage=50")
	}
	if p.file != "" {
		args = append(args, "--ioengine=psync", "--filename="+p.file, "--iodepth=1", "--size="+fmt.Sprint(b.sizeMiB<<20))
		if j.fsync {
			args = append(args, "--sync=dsync") // pwrite and fdatasync in one call, so that the latency is that of both
		}
		return args
	}
	args = append(append(args, p.engine...), "--iodepth="+strconv.Itoa(j.depth))
	if p.uri != "" {
		args = append(args, "--ioengine=nbd", "--uri="+p.uri)
	}
	if j.fsync {
		args = append(args, "--fsync=1")
	}
	return args
}

// runFio runs a job and records the client's figures in s.
func (b *bench) runFio(j job, p *peer, s *Sample) {
	out := filepath.Join(b.tmp, "fio.json")
	b.exec(on(j.cpus, b.fioArgs(j, p, out)...)...)
	check(parseFio(must(os.ReadFile(out)), s))
}

// fioOutput is the part of fio's JSON that is used. One of read, write and mixed has requests.
type fioOutput struct {
	Jobs []struct {
		Error   int        `json:"error"`
		Runtime float64    `json:"job_runtime"` // ms, all processes added
		UsrCPU  float64    `json:"usr_cpu"`     // percent of job_runtime
		SysCPU  float64    `json:"sys_cpu"`
		Read    fioSection `json:"read"`
		Write   fioSection `json:"write"`
		Mixed   fioSection `json:"mixed"`
		Sync    struct {
			TotalIOs int64      `json:"total_ios"`
			Latency  fioLatency `json:"lat_ns"`
		} `json:"sync"`
	} `json:"jobs"`
}

type fioSection struct {
	IOBytes     int64      `json:"io_bytes"`
	BytesPerSec float64    `json:"bw_bytes"`
	IOPS        float64    `json:"iops"`
	TotalIOs    int64      `json:"total_ios"`
	Latency     fioLatency `json:"clat_ns"`
}

type fioLatency struct {
	Percentile map[string]float64 `json:"percentile"`
}

func (l *fioLatency) micros(p string) float64 { return l.Percentile[p] / 1e3 }

// parseFio reads a sample from fio's JSON. fio reports writes and fsyncs separately, so their latency
// percentiles are added. That is exact at the median for similar loads and slightly high in the tail.
func parseFio(text []byte, s *Sample) error {
	var out fioOutput
	if err := json.Unmarshal(text, &out); err != nil {
		return fmt.Errorf("read result of fio: %w", err)
	}
	if len(out.Jobs) != 1 {
		return fmt.Errorf("read result of fio: %d jobs, want 1", len(out.Jobs))
	}
	j := &out.Jobs[0]
	io := &j.Mixed
	for _, section := range []*fioSection{&j.Read, &j.Write} {
		if section.TotalIOs > io.TotalIOs {
			io = section
		}
	}
	if j.Error != 0 || io.TotalIOs == 0 {
		return fmt.Errorf("fio: error %d after %d requests", j.Error, io.TotalIOs)
	}
	s.IOPS, s.BytesPerSec = io.IOPS, io.BytesPerSec
	s.ClientBytes, s.Requests = io.IOBytes, io.TotalIOs
	s.ClientCPU = j.Runtime / 1e3 * (j.UsrCPU + j.SysCPU) / 100
	for _, f := range []struct {
		to *float64
		p  string
	}{{&s.P50Micros, "50.000000"}, {&s.P99Micros, "99.000000"}, {&s.P999Micros, "99.900000"}} {
		*f.to = io.Latency.micros(f.p)
		if j.Sync.TotalIOs > 0 {
			*f.to += j.Sync.Latency.micros(f.p)
		}
	}
	return nil
}
