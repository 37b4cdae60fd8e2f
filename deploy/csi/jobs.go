package main

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// jobs runs CreateVolume in the background, because a clone may take far longer than a caller waits. The caller
// repeats its request, which joins the running job. After a restart of the driver the same request resumes the clone.
type jobs struct {
	ctx context.Context // ends all jobs
	log *slog.Logger
	wg  sync.WaitGroup

	mu     sync.Mutex
	byName map[string]*job // running jobs, and failed ones whose error no caller has seen
}

type job struct {
	request *csi.CreateVolumeRequest
	percent atomic.Int64
	done    chan struct{} // closed after volume and err are set
	volume  *csi.Volume
	err     error
}

type jobFunc func(ctx context.Context, progress func(percent int64)) (*csi.Volume, error)

func newJobs(ctx context.Context, log *slog.Logger) *jobs {
	return &jobs{ctx: ctx, log: log, byName: map[string]*job{}}
}

// wait returns when all jobs have ended.
func (js *jobs) wait() { js.wg.Wait() }

// run starts or joins the job for a request. Shortly before ctx's deadline it returns Aborted with the progress.
func (js *jobs) run(ctx context.Context, q *csi.CreateVolumeRequest, do jobFunc) (*csi.Volume, error) {
	j, err := js.start(q, do)
	if err != nil {
		return nil, err
	}
	if deadline, ok := ctx.Deadline(); ok {
		var cancel func()
		ctx, cancel = context.WithDeadline(ctx, deadline.Add(-answerEarly))
		defer cancel()
	}
	select {
	case <-j.done:
		js.forget(j)
		return j.volume, j.err
	case <-ctx.Done():
		return nil, status.Errorf(codes.Aborted, "volume %s is still being created, %d%% copied", q.GetName(), j.percent.Load())
	}
}

func (js *jobs) start(q *csi.CreateVolumeRequest, do jobFunc) (*job, error) {
	js.mu.Lock()
	defer js.mu.Unlock()
	j := js.byName[q.GetName()]
	switch {
	case j != nil && sameVolume(j.request, q):
		return j, nil
	case j != nil && j.running():
		return nil, status.Errorf(codes.Aborted, "volume %s is being created with other arguments", q.GetName())
	case js.ctx.Err() != nil:
		return nil, status.Error(codes.Unavailable, "the driver is stopping")
	case len(js.runningLocked()) >= jobsMax:
		return nil, status.Errorf(codes.Unavailable, "%d volumes are being created already", jobsMax)
	}
	j = &job{request: q, done: make(chan struct{})}
	js.byName[q.GetName()] = j
	js.wg.Go(func() {
		ctx, cancel := context.WithTimeout(js.ctx, jobTimeout)
		defer cancel()
		defer close(j.done)
		j.volume, j.err = do(ctx, j.percent.Store)
		if j.err == nil {
			js.forget(j) // a later request finds the finished volume on the servers
			js.log.Info("volume ready", "name", q.GetName(), "volume", j.volume.GetVolumeId())
			return
		}
		time.AfterFunc(jobErrorKept, func() { js.forget(j) })
	})
	return j, nil
}

func (js *jobs) forget(j *job) {
	js.mu.Lock()
	defer js.mu.Unlock()
	if js.byName[j.request.GetName()] == j {
		delete(js.byName, j.request.GetName())
	}
}

// reads reports whether a running job copies from the volume or snapshot with this id.
func (js *jobs) reads(id string) bool {
	js.mu.Lock()
	defer js.mu.Unlock()
	return slices.ContainsFunc(js.runningLocked(), func(j *job) bool {
		source := j.request.GetVolumeContentSource()
		return source.GetVolume().GetVolumeId() == id || source.GetSnapshot().GetSnapshotId() == id
	})
}

func (js *jobs) runningLocked() []*job {
	return slices.DeleteFunc(slices.Collect(maps.Values(js.byName)), func(j *job) bool { return !j.running() })
}

func (j *job) running() bool { return !clock.IsClosed(j.done) }

// sameVolume reports whether two CreateVolume requests ask for the same volume. It ignores their topology, whose order
// may vary.
func sameVolume(a, b *csi.CreateVolumeRequest) bool {
	essence := func(q *csi.CreateVolumeRequest) proto.Message {
		return &csi.CreateVolumeRequest{CapacityRange: q.CapacityRange, VolumeCapabilities: q.VolumeCapabilities, VolumeContentSource: q.VolumeContentSource}
	}
	return proto.Equal(essence(a), essence(b)) && maps.Equal(a.Parameters, b.Parameters) && maps.Equal(a.MutableParameters, b.MutableParameters)
}
