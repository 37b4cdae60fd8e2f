package storage

import (
	"context"
	"maps"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
)

// Comes from: the server's start, and the stores that open later. Does: gives each store jobs of its own that free its
// disks, so that one that hangs delays no other. Goes to: package reclaim.

// reserveEvery is the interval at which the space for the server's own files is allocated again.
const reserveEvery = time.Minute

func (s *Storage) startReclaiming() {
	h := s.host
	known := map[*stores.Store]bool{}
	follow := func() {
		maps.DeleteFunc(known, func(st *stores.Store, _ bool) bool { return st.Err() != nil })
		for _, st := range h.Stores.All() {
			if !known[st] {
				known[st] = true
				s.reclaimIn(st)
			}
		}
	}
	follow()
	h.Jobs.Add(jobs.Kind{Name: "free image disks", Routine: true, Every: h.PeerTimeout / 2}, func(context.Context) error {
		follow()
		s.freeImageDisks()
		return nil
	})
	h.Jobs.Add(jobs.Kind{Name: "reserve space", Routine: true, Every: reserveEvery, Warn: "no space is reserved for the server's own files"}, func(context.Context) error {
		if !h.Disks.Several() { // the volumes then stop with the data directory anyway
			return nil
		}
		return h.Data.Reserve()
	}).Wake()
}

func (s *Storage) reclaimIn(st *stores.Store) {
	st.Reclaim.Add(formerCopies{s, st})
	st.Reclaim.SetRemoved(removedVolumes{s, st})
	for _, r := range st.Reclaimers() {
		s.runReclaimer(st, r)
	}
}

// runReclaimer adds a job that ends with the store.
func (s *Storage) runReclaimer(st *stores.Store, r *reclaim.Reclaimer) {
	var job *jobs.Job
	job = s.host.Jobs.Add(jobs.Kind{Name: "free journal disk", Routine: true}, func(context.Context) error {
		if st.Err() != nil {
			job.End()
		} else {
			job.Pause(r.Check())
		}
		return nil
	})
	job.Wake()
}
