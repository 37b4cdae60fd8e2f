package storage

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/relocate"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
)

// Comes from: a timer. Does: if files of a disk's journal were deleted, moves its logs to the data directory while the
// files are open, and replaces the journal. Goes to: package relocate, which brings the logs back to their images.

// watchStores adds a job for each disk's store, so that a hung disk delays no other.
func (s *Storage) watchStores() {
	h := s.host
	var list *jobs.Job
	list = h.Jobs.Queue(jobs.Kind{Name: "list stores", Routine: true, Every: h.PeerTimeout},
		jobs.Kind{Name: "watch store", Routine: true, Gap: h.PeerTimeout, Warn: "the logs of a disk whose files were deleted are not saved yet; keep the server running"},
		func() (due []jobs.Due) {
			for _, st := range h.Stores.All()[1:] {
				due = append(due, jobs.Due{Key: st.ID, Detail: st.Disk, Cause: st, Step: func(ctx context.Context, _ *jobs.Job) error { return s.watchStore(ctx, st) }})
			}
			if !h.Disks.Several() {
				list.Pause(sweepTimeouts * h.PeerTimeout)
			}
			return due
		})
}

func (s *Storage) watchStore(ctx context.Context, st *stores.Store) error {
	h := s.host
	if !h.CheckStoreFiles(st) {
		return nil
	}
	residents, err := h.Stores.Residents(st)
	for _, id := range residents {
		err = errors.Join(err, s.MoveLog(ctx, id, disks.Data, relocate.Progress{Written: new(atomic.Int64)}))
	}
	if err == nil {
		err = h.Stores.Renew(st)
	}
	if err != nil {
		return fmt.Errorf("save the logs of disk %s: %w", st.Disk, err)
	}
	h.Emit(client.StateChange{Kind: client.EventFileSaved, Warn: true, Args: map[string]string{"path": st.LogDir},
		Text: fmt.Sprintf("files of the journal %s were deleted; the server has saved its logs from the open files, and has renamed any remains to journal.damaged-*, which you may delete", st.LogDir)})
	return nil
}
