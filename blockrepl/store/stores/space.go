package stores

import (
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
)

// watchSpace sets the fields Space and Reclaim of a store whose journals are open.
func (s *Set) watchSpace(st *Store) {
	st.Space = &space.Watch{Data: st.LogHome, Volumes: s.o.Volumes, Journal: st.Journal.Space, Free: s.o.Free, Logger: s.o.Logger}
	st.Reclaim = reclaim.New(st.Space.JournalDisk, st.Snapshots.FreeUnused)
}
