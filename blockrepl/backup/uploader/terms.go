package uploader

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
)

// Comes from: the directory, which has the volume's latest names; the volume, which has its latest restore or
// activation; and the stored description, which has the earlier events. Does: merges them into the history of the
// volume's names (rule H1). Goes to: describe.go.

// terms returns the history of the volume's names for the description own, which is to replace stored. stored may be
// nil.
func (a *Archiver) terms(own, stored *archive.Description) []terms.Event {
	var log []terms.Event
	// Start from the events last seen, because the store may have lost the description.
	if known := a.stored.Load(); known != nil {
		log = known.Terms
	}
	facts := own.Facts()
	if stored != nil {
		facts.Earlier = stored.Written
		log = terms.Merge(log, stored.Log())
	}
	if s := a.v.Standby(); s != nil && s.Yielded != 0 && own.Continues != nil && own.Continues.Successor {
		facts.Origin[0].Yielded = time.Unix(0, s.Yielded)
	}
	// The name is taken from the directory's entry. The volume learns of a rename with a delay, so own.Name may not
	// match the entry's version.
	entry, listed := a.host.Service.metadata().Volume(a.v.UUID())
	facts.Change = 0
	if listed && entry.State == directory.Living && !entry.Pending {
		facts.Naming = entry.ForTerms()
	}
	return terms.Newest(terms.Complete(terms.Merge(log, entry.Terms), facts), inventory.TermsMax)
}
