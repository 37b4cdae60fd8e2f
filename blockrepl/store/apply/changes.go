package apply

import "github.com/blockrepl/blockrepl/journal/record"

// Comes from: the applier and the checkpointer. Does: keeps the record of changes ahead of the image, and of the
// checkpoint. Goes to: package changes.

// note passes a batch on, before the image gets it.
func (a *Applier) note(recs []*record.Record) {
	if a.noted == nil {
		return
	}
	size := a.img.Size()
	if a.redoTo.Load() != 0 { // the image may have a later size already, so any resize may have shrunk it
		size = record.MaxSize
	}
	a.noted.Note(recs, size)
}

// syncNotes must precede the report of a checkpoint, after which the records may be trimmed.
func (a *Applier) syncNotes() {
	if a.noted != nil {
		_ = a.noted.Sync() // it is logged, and a full disk needs its checkpoints
	}
}
