package bench

import (
	"context"
	"crypto/rand"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: POST /v1/bench. Does: times synced writes to each disk of this server, and round trips to its peers.
// Goes to: the command's report.

const (
	// The measurement of one disk or link ends after samplesMax samples or after samplingTime, whichever comes first.
	samplesMax   = 200
	samplingTime = time.Second
	// pingTimeout bounds one round trip.
	pingTimeout = 5 * time.Second
	// linksMax bounds the links of one request, and so the time of its measurement. No cluster has more servers.
	linksMax = 256

	probeName  = ".bench"
	probeBytes = 4096
)

// pingRoute does nothing, so that a call to it takes one round trip.
var pingRoute = relay.Route[relay.None, relay.None]{Path: "GET /peer/ping", Plain: true}

// Server measures this server's disks, and its links to the servers in the request. A disk or link that fails gets an
// error in its own entry of the report.
func (b *Service) Server(ctx context.Context, q client.BenchServerRequest) (client.BenchServerReport, error) {
	if len(q.Links) > linksMax {
		return client.BenchServerReport{}, fmt.Errorf("%w: links names %d servers: want at most %d", server.ErrBadRequest, len(q.Links), linksMax)
	}
	var peers []record.ServerID
	for _, name := range q.Links {
		id, err := record.ParseServerID(name)
		if err != nil {
			return client.BenchServerReport{}, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
		}
		peers = append(peers, id)
	}
	if err := b.begin(); err != nil {
		return client.BenchServerReport{}, err
	}
	// The measurement runs in its own goroutine, because a call to a hung disk cannot be cancelled. That goroutine
	// calls b.end only when it finishes, so a hung disk blocks one goroutine at most.
	done := make(chan client.BenchServerReport, 1)
	go func() {
		report := client.BenchServerReport{Disks: b.measureDisks(ctx)}
		for _, peer := range peers {
			report.Links = append(report.Links, b.measureLink(ctx, peer))
		}
		b.end()
		done <- report
	}()
	select {
	case report := <-done:
		return report, nil
	case <-ctx.Done():
		return client.BenchServerReport{}, ctx.Err()
	}
}

// measureDisks measures each disk with a journal or with images. A door (proxy) stores no data, so it has
// neither.
func (b *Service) measureDisks(ctx context.Context) []client.DiskLatency {
	host := b.server.Host()
	if host.Door {
		return nil
	}
	journal := client.DiskLatency{Server: host.ID.String(), Holds: "journal", Path: host.JournalHome()}
	journal.Latency, journal.Error = timeSyncedWrites(ctx, host.Files, journal.Path)
	list := []client.DiskLatency{journal}
	for _, disk := range host.Disks.Known() {
		entry := client.DiskLatency{Server: host.ID.String(), Holds: "images", Disk: disk.Name, Path: disk.Place()}
		switch {
		case disk.Err() != nil:
			entry.Error = disk.Err().Error()
		case !disk.Pool.IsZero():
			entry.Skipped = "a thin pool has no file system for the test file"
		default:
			entry.Latency, entry.Error = timeSyncedWrites(ctx, host.Files, disk.Path)
		}
		list = append(list, entry)
	}
	for _, st := range host.Stores.All() {
		if !slices.ContainsFunc(list, func(d client.DiskLatency) bool { return d.Path == st.LogHome }) {
			journal.Path = st.LogHome
			journal.Latency, journal.Error = timeSyncedWrites(ctx, host.Files, journal.Path)
			list = append(list, journal)
		}
	}
	return list
}

// timeSyncedWrites appends blocks to a new file in dir, and fsyncs the file after each block. failure is "" on success.
func timeSyncedWrites(ctx context.Context, files datadir.Files, dir string) (latency client.Latency, failure string) {
	path := filepath.Join(dir, probeName)
	file, err := files.Create(path)
	if err != nil {
		return client.Latency{}, err.Error()
	}
	defer file.Close() // the error is ignored, because the file's content is of no use
	// The file is unlinked while it is open, so that a crash leaves nothing behind.
	if err := files.Remove(path); err != nil {
		return client.Latency{}, err.Error()
	}
	block := make([]byte, probeBytes)
	rand.Read(block) // random data, because a compressing file system would not write zeroes
	var offset int64
	return sample(ctx, func() error {
		if _, err := file.WriteAt(block, offset); err != nil {
			return err
		}
		offset += probeBytes
		return file.Sync()
	})
}

func (b *Service) measureLink(ctx context.Context, peer record.ServerID) client.LinkLatency {
	link := client.LinkLatency{From: b.server.ID().String(), To: peer.String()}
	link.Latency, link.Error = sample(ctx, func() error {
		_, err := pingRoute.Within(pingTimeout).Call(ctx, b.server.Relay, peer, relay.None{})
		return err
	})
	return link
}

// sample times an operation repeatedly, and stops at its first error. failure is "" on success.
func sample(ctx context.Context, operation func() error) (latency client.Latency, failure string) {
	var samples []time.Duration
	start := time.Now()
	for len(samples) < samplesMax && time.Since(start) < samplingTime {
		began := time.Now()
		err := ctx.Err()
		if err == nil {
			err = operation()
		}
		if err != nil {
			return client.Latency{}, err.Error()
		}
		samples = append(samples, time.Since(began))
	}
	return summarize(samples), ""
}
