package commands

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Comes from: bench.go. Does: creates the scratch volume, asks the servers to measure, and deletes the scratch volume.
// Goes to: package bench on the servers.

// benchLoads run in this order. The reads come last, and cover only what the sequential writes have filled, because a
// read of a hole costs next to nothing.
var benchLoads = []loadResult{
	{Name: "4 KiB writes, depth 1", Load: client.BenchLoad{Write: true, BlockBytes: 4 << 10, Depth: 1}},
	{Name: "4 KiB writes, depth 32", Load: client.BenchLoad{Write: true, BlockBytes: 4 << 10, Depth: 32}},
	{Name: "1 MiB writes, depth 4", Load: client.BenchLoad{Write: true, Sequential: true, BlockBytes: 1 << 20, Depth: 4}},
	{Name: "4 KiB reads, depth 1", Load: client.BenchLoad{BlockBytes: 4 << 10, Depth: 1}},
	{Name: "4 KiB reads, depth 32", Load: client.BenchLoad{BlockBytes: 4 << 10, Depth: 32}},
}

// removedScratch matches the name of a scratch volume that was removed, but not yet deleted for good.
var removedScratch = regexp.MustCompile(`^` + client.ScratchPrefix + `[0-9a-f]{8}~`)

// benchRun is one run of `blockrepl bench`.
type benchRun struct {
	admin            *client.Client
	stderr, progress io.Writer
	timeout          time.Duration // of each request, in addition to the time that its measurement takes
	loadTime         time.Duration
	requests         int
	create           client.CreateRequest

	report   benchReport
	measured []string // the servers that have measured their disks and links
}

// run fills the report. It creates the scratch volume first, so that a lack of space or access ends the run at once.
func (r *benchRun) run(ctx context.Context) error {
	status, err := r.poll(ctx)
	if err != nil {
		return err
	}
	scratch, err := r.createScratch(ctx)
	if err != nil {
		return err
	}
	if r.report.DryRun {
		r.measureServers(ctx, status.Servers) // only names the servers that do not answer
		return nil
	}
	warn(r.stderr, "this puts the cluster under full load, so other volumes are slower meanwhile; Ctrl-C stops it")
	r.measureServers(ctx, status.Servers)
	r.runLoads(ctx, &scratch)
	fmt.Fprintf(r.progress, "deleting the scratch volume %s\n", scratch.Volume)
	if err := r.deleteScratch(ctx, &scratch); err != nil {
		r.miss("the scratch volume %s is not deleted: %v; the next run says how to delete it", scratch.Volume, err)
	} else if ctx.Err() != nil {
		return errors.New("interrupted; the scratch volume is deleted")
	}
	return nil
}

// miss adds to the report a line about a step of the benchmark that has failed.
func (r *benchRun) miss(format string, args ...any) {
	r.report.Missing = append(r.report.Missing, fmt.Sprintf(format, args...))
}

// poll returns the status of the servers, and warns about scratch volumes of other benchmark runs. It does not delete
// those volumes, because it cannot tell a run that was killed from one that is still running on another host.
func (r *benchRun) poll(ctx context.Context) (client.ClusterStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	status, err := r.admin.StatusOf(ctx, client.StatusQuery{AllServers: true})
	if err != nil {
		return status, err
	}
	if status.Incomplete != "" {
		return status, &term.Failure{Code: term.ExitRefused, Err: errors.New("bench: " + status.Incomplete)}
	}
	list, err := r.admin.VolumesMatching(ctx, client.ScratchPrefix+"*")
	if err != nil {
		return status, err
	}
	for _, v := range list.Volumes {
		if strings.HasPrefix(v.Name, client.ScratchPrefix) && v.Label == client.ScratchLabel {
			warn(r.stderr, fmt.Sprintf("%s is the scratch volume of another run; if that run has ended, type: %v", v.Name, finding.Run("volume remove", v.Name, "--yes")))
		}
	}
	for _, v := range list.Removed {
		if removedScratch.MatchString(v.Name) {
			warn(r.stderr, fmt.Sprintf("the removed volume %s still takes space; if it was a scratch volume, type: %v", v.Name, finding.Run("volume remove", v.Name, "--yes", "--accept-loss")))
		}
	}
	return status, nil
}

// createScratch creates the volume on which the benchmark runs. It ignores Ctrl-C, because the run must learn the new
// volume's uuid in order to delete it.
func (r *benchRun) createScratch(ctx context.Context) (client.CreateReport, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.timeout)
	defer cancel()
	var random [4]byte
	rand.Read(random[:])
	name := client.ScratchPrefix + hex.EncodeToString(random[:])
	scratch, err := r.admin.Create(ctx, name, r.create)
	if err != nil {
		// The error names the volume, because the volume may exist after a timeout.
		failure := *asFailure(err)
		failure.Err = fmt.Errorf("bench: create the scratch volume %s: %w", name, failure.Err)
		return scratch, &failure
	}
	r.report.Volume = scratch.Volume
	r.report.SizeBytes = scratch.SizeBytes
	r.report.Servers = scratch.Servers
	if len(scratch.Absent) > 0 {
		r.miss("the volume's figures leave out the copy on %s, which did not answer", strings.Join(scratch.Absent, " and "))
	}
	return scratch, nil
}

// deleteScratch removes the volume by its uuid, and then deletes it for good, because a removed volume would keep its
// space for seven days. It also works after Ctrl-C.
func (r *benchRun) deleteScratch(ctx context.Context, scratch *client.CreateReport) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.timeout)
	defer cancel()
	// Pass Disconnect, because after Ctrl-C the workload may stay attached to the volume for a moment.
	removed, err := r.admin.ByID(scratch.UUID).Remove(ctx, scratch.Volume, client.RemoveRequest{Disconnect: true, AcceptLoss: true})
	if err != nil || removed.KeptSeconds == 0 {
		return err
	}
	_, err = r.admin.Remove(ctx, scratch.Volume+"~"+scratch.UUID[:8], client.RemoveRequest{AcceptLoss: true})
	return err
}

// measureServers has each server measure its disks and links. The servers take turns, so that servers on one host or
// switch do not disturb each other.
func (r *benchRun) measureServers(ctx context.Context, servers []client.ServerStatus) {
	for i := range servers {
		s := &servers[i]
		switch {
		case ctx.Err() != nil:
			return
		case s.IsLimitedDoor(): // skip a door (proxy) limited to some volumes; it accepts no commands
		case !s.Answers:
			r.miss("the disks of server %s, which does not answer: %s", s.Server, s.Reason)
		case !r.report.DryRun:
			r.measureServer(ctx, s, r.linksToMeasure(s, servers))
		}
	}
}

// linksToMeasure returns the peers of s that run, without those that have already measured their link to s.
func (r *benchRun) linksToMeasure(s *client.ServerStatus, servers []client.ServerStatus) (peers []string) {
	for i := range servers {
		peer := &servers[i]
		if peer.Server != s.Server && peer.Runs() && !peer.IsLimitedDoor() && !slices.Contains(r.measured, peer.Server) {
			peers = append(peers, peer.Server)
		}
	}
	return peers
}

func (r *benchRun) measureServer(ctx context.Context, s *client.ServerStatus, peers []string) {
	fmt.Fprintf(r.progress, "measuring the disks and links of server %s\n", s.Server)
	// A server takes up to a second for the journal's disk, and for each other disk and link.
	ctx, cancel := context.WithTimeout(ctx, r.timeout+time.Duration(1+len(s.Disks)+len(peers))*time.Second)
	defer cancel()
	answer, err := atServer(r.admin, s.Server, "").BenchServer(ctx, client.BenchServerRequest{Links: peers})
	if err != nil {
		r.miss("the disks of server %s, and those of its links that no other server has measured: %v", s.Server, err)
		return
	}
	r.measured = append(r.measured, s.Server)
	r.report.Disks = append(r.report.Disks, answer.Disks...)
	r.report.Links = append(r.report.Links, answer.Links...)
	for _, disk := range answer.Disks {
		if disk.Error != "" {
			r.miss("the disk at %s on server %s: %s", disk.Path, disk.Server, disk.Error)
		}
	}
	for _, link := range answer.Links {
		if link.Error != "" {
			r.miss("the link from %s to %s: %s", link.From, link.To, link.Error)
		}
	}
}

// runLoads runs the workloads on the first of the scratch volume's servers that was able to measure its disks. The
// first server of a new volume is its master.
func (r *benchRun) runLoads(ctx context.Context, scratch *client.CreateReport) {
	present := slices.DeleteFunc(slices.Clone(scratch.Servers), func(server string) bool { return slices.Contains(scratch.Absent, server) })
	at := slices.IndexFunc(present, func(server string) bool { return slices.Contains(r.measured, server) })
	if at < 0 {
		r.miss("the volume's figures, because none of the servers %s can run the loads", strings.Join(scratch.Servers, " "))
		return
	}
	r.report.LoadsAt = present[at]
	r.report.AtMaster = at == 0
	var filledBytes int64
	for _, l := range benchLoads {
		l.Load.Seconds = r.loadTime.Seconds()
		l.Load.Requests = r.requests
		l.Load.SpanBytes = filledBytes
		if l.Load.Write {
			l.Load.SpanBytes = scratch.SizeBytes
		}
		if err := r.runLoad(ctx, scratch, &l); err != nil {
			r.miss("%s, and the later loads: %v", l.Name, err)
			return
		}
		if l.Load.Sequential {
			filledBytes = min(int64(l.Count), scratch.SizeBytes/l.Load.BlockBytes) * l.Load.BlockBytes
		}
		r.report.Loads = append(r.report.Loads, l)
	}
}

func (r *benchRun) runLoad(ctx context.Context, scratch *client.CreateReport, l *loadResult) (err error) {
	if err := ctx.Err(); err != nil {
		return err
	}
	fmt.Fprintf(r.progress, "measuring %s\n", l.Name)
	ctx, cancel := context.WithTimeout(ctx, r.timeout+r.loadTime)
	defer cancel()
	l.BenchLoadReport, err = atServer(r.admin, r.report.LoadsAt, scratch.UUID).BenchVolume(ctx, scratch.Volume, l.Load)
	return err
}
