package bench

import (
	"context"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"golang.org/x/sync/errgroup"
)

// Comes from: POST /v1/volumes/{name}/bench. Does: writes or reads a scratch volume as a client would, and times each
// request. Goes to: a client connection to the volume.

// The limits of a load. A request beyond them is refused.
const (
	// RequestsMax bounds the requests of one load, because the server keeps the latency of each in memory.
	RequestsMax = 1_000_000
	// TimeMax bounds how long one load runs.
	TimeMax = 10 * time.Minute

	depthMax      = 64
	blockBytesMax = 1 << 20
)

// dataBytes is the size of the random data from which the writes take their payloads.
const dataBytes = 4 * blockBytesMax

// identity is the client name under which a load appears in the status.
const identity = "bench"

// Volume runs a load on v. It refuses unless v is a scratch volume, because a load overwrites data.
func (b *Service) Volume(ctx context.Context, v *volume.Volume, q client.BenchLoad) (report client.BenchLoadReport, err error) {
	status, err := v.StatusSoon(ctx)
	if err != nil {
		return report, err
	}
	if !strings.HasPrefix(v.Name(), client.ScratchPrefix) || status.Config.Settings.Text(roster.KeyLabel) != client.ScratchLabel {
		return report, fault.Because(client.CauseState, fmt.Errorf("%s is not a scratch volume, and a benchmark would overwrite its data", v.Name()))
	}
	if err := checkLoad(&q, status.Size); err != nil {
		return report, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	if err := b.begin(); err != nil {
		return report, err
	}
	defer b.end()
	conn, err := v.Connect(ctx, volume.ClientInfo{Addr: b.server.ID().String(), Identity: identity})
	if err != nil {
		return report, fmt.Errorf("attach %s: %w", v.Name(), err)
	}
	defer conn.Close() // never fails
	conn.Leave()       // this client never reconnects
	l := &load{BenchLoad: q, conn: conn, data: make([]byte, dataBytes)}
	rand.Read(l.data) // random data, so that compression does not flatter the figures
	return l.run(ctx)
}

func checkLoad(q *client.BenchLoad, volumeBytes int64) error {
	switch {
	case q.BlockBytes < 512 || q.BlockBytes > blockBytesMax || q.BlockBytes%512 != 0:
		return fmt.Errorf("block_bytes is %d: want a multiple of 512, up to %d", q.BlockBytes, blockBytesMax)
	case q.SpanBytes < q.BlockBytes || q.SpanBytes > volumeBytes:
		return fmt.Errorf("span_bytes is %d: want %d to %d", q.SpanBytes, q.BlockBytes, volumeBytes)
	case q.Depth < 1 || q.Depth > depthMax:
		return fmt.Errorf("depth is %d: want 1 to %d", q.Depth, depthMax)
	case q.Requests < 1 || q.Requests > RequestsMax:
		return fmt.Errorf("requests is %d: want 1 to %d", q.Requests, RequestsMax)
	case q.Seconds <= 0 || q.Seconds > TimeMax.Seconds():
		return fmt.Errorf("seconds is %g: want more than 0, up to %g", q.Seconds, TimeMax.Seconds())
	}
	return nil
}

// load is one run of a client.BenchLoad. It has one worker for each request in flight.
type load struct {
	client.BenchLoad
	conn    *volume.Conn
	data    []byte       // each write takes its payload from a random place in it
	started atomic.Int64 // the requests that the workers have begun
}

func (l *load) run(ctx context.Context) (client.BenchLoadReport, error) {
	start := time.Now()
	deadline := start.Add(time.Duration(l.Seconds * float64(time.Second)))
	samples := make([][]time.Duration, l.Depth)
	workers, ctx := errgroup.WithContext(ctx)
	for i := range samples {
		workers.Go(func() (err error) {
			samples[i], err = l.runWorker(ctx, deadline)
			return err
		})
	}
	if err := workers.Wait(); err != nil {
		return client.BenchLoadReport{}, err
	}
	took := max(time.Since(start), time.Microsecond)
	report := client.BenchLoadReport{Latency: summarize(slices.Concat(samples...))}
	report.RequestsPerSecond = float64(report.Count) / took.Seconds()
	report.BytesPerSecond = report.RequestsPerSecond * float64(l.BlockBytes)
	return report, nil
}

// runWorker makes one request after the other, and returns their latencies. It checks the deadline only after a
// request, so even the shortest load has a result.
func (l *load) runWorker(ctx context.Context, deadline time.Time) ([]time.Duration, error) {
	var samples []time.Duration
	var buffer []byte
	if !l.Write {
		buffer = make([]byte, l.BlockBytes)
	}
	for ctx.Err() == nil {
		number := l.started.Add(1) - 1
		if number >= int64(l.Requests) {
			return samples, nil
		}
		began := time.Now()
		var err error
		if l.Write {
			err = l.write(ctx, l.offset(number))
		} else {
			err = l.read(ctx, buffer, l.offset(number))
		}
		if err != nil {
			return nil, err
		}
		ended := time.Now()
		samples = append(samples, ended.Sub(began))
		if !ended.Before(deadline) {
			return samples, nil
		}
	}
	return nil, ctx.Err()
}

// offset returns where the request with this number goes. A sequential load starts again when it has covered its span.
func (l *load) offset(number int64) int64 {
	blocks := l.SpanBytes / l.BlockBytes
	if l.Sequential {
		return number % blocks * l.BlockBytes
	}
	return mathrand.Int64N(blocks) * l.BlockBytes
}

func (l *load) write(ctx context.Context, offset int64) error {
	payload := l.conn.Alloc(int(l.BlockBytes))
	copy(payload, l.data[mathrand.Int64N(dataBytes-l.BlockBytes):])
	done := make(chan error, 1)
	l.conn.Submit(ctx, &volume.Write{Kind: volume.OpWrite, Off: offset, Len: l.BlockBytes, Data: payload, Done: func(err error) { done <- err }})
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("write %d bytes at %d: %w", l.BlockBytes, offset, err)
	}
	return nil
}

// read reads one block. Like the NBD server, it first tries ReadNow, which never waits.
func (l *load) read(ctx context.Context, buffer []byte, offset int64) error {
	done, err := l.conn.ReadNow(buffer, offset)
	if err == nil && !done {
		err = l.conn.ReadAt(ctx, buffer, offset)
	}
	if err != nil {
		return fmt.Errorf("read %d bytes at %d: %w", l.BlockBytes, offset, err)
	}
	return nil
}
