package client

import "context"

// This file has the requests that `blockrepl bench` sends.

// A scratch volume is the only kind of volume that BenchVolume writes to. Its name begins with ScratchPrefix, and its
// label is ScratchLabel.
const (
	ScratchPrefix = "bench-"
	ScratchLabel  = "scratch volume of the bench command"
)

// Latency summarizes how long a series of operations took. It is zero if nothing was measured.
type Latency struct {
	Count       int     `json:"count"`  // how many operations were measured
	MedianMilli float64 `json:"p50_ms"` // the median, in milliseconds
	P99Milli    float64 `json:"p99_ms"` // the 99th percentile, in milliseconds
}

// BenchServerRequest is the body of POST /v1/bench.
type BenchServerRequest struct {
	// Links names the servers to which the round trip is measured.
	Links []string `json:"links,omitempty"`
}

// BenchServerReport holds the latencies of one server's disks and links.
type BenchServerReport struct {
	Disks []DiskLatency `json:"disks"` // the time of a synced write, for each disk
	Links []LinkLatency `json:"links"` // the round trip, for each link
}

// DiskLatency is how long a disk takes to write 4 KiB and to sync them.
type DiskLatency struct {
	Server string `json:"server"`         // the server's id
	Holds  string `json:"holds"`          // what the disk stores: journal or images
	Disk   string `json:"disk,omitempty"` // the disk's name in the status; "" for the journal
	Path   string `json:"path"`           // where the test has written
	Latency
	// Skipped says why this kind of disk is never measured, and Error why a measurement failed.
	Skipped string `json:"skipped,omitempty"`
	Error   string `json:"error,omitempty"`
}

// LinkLatency is the round trip of a small message between two servers.
type LinkLatency struct {
	From string `json:"from"` // the server that has measured
	To   string `json:"to"`   // the server that has answered
	Latency
	Error string `json:"error,omitempty"` // why the measurement failed
}

// BenchServer measures the disks and links of one server, one after the other. It changes no volume.
func (c *Client) BenchServer(ctx context.Context, q BenchServerRequest) (BenchServerReport, error) {
	return post[BenchServerReport](ctx, c, "/v1/bench", q)
}

// BenchLoad is the body of POST /v1/volumes/{name}/bench. The load ends after Seconds or after Requests, whichever
// comes first.
type BenchLoad struct {
	Write      bool    `json:"write"`       // write instead of reading
	Sequential bool    `json:"sequential"`  // otherwise the offsets are random
	BlockBytes int64   `json:"block_bytes"` // the size of each request
	Depth      int     `json:"depth"`       // requests in flight
	SpanBytes  int64   `json:"span_bytes"`  // the load uses this much of the volume, from its start
	Seconds    float64 `json:"seconds"`     // the longest that the load may last
	Requests   int     `json:"requests"`    // the most requests to send
}

// BenchLoadReport is the result of a BenchLoad.
type BenchLoadReport struct {
	Latency
	RequestsPerSecond float64 `json:"requests_per_second"` // the mean rate of completed requests
	BytesPerSecond    float64 `json:"bytes_per_second"`    // the mean throughput
}

// BenchVolume runs a load on a scratch volume, inside a server that has a copy of the volume.
func (c *Client) BenchVolume(ctx context.Context, volume string, q BenchLoad) (BenchLoadReport, error) {
	return command[BenchLoadReport](ctx, c, volume, "bench", q)
}
