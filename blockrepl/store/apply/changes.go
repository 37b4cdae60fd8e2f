package apply

import "github.com/blockrepl/blockrepl/journal/record"

// Comes from: the applier and the checkpointer. Does: notes which blocks change before the image is written, and makes
// those notes durable before a checkpoint. Goes to: package changes.

// note enters the blocks that a batch changes in the record of changes. It must run before the batch is written to the
// image.
func (a *Applier) note(recs []*record.Record) {
	if a.changeRecord == nil {
		return
	}
	size := a.img.Size()
	if a.redoTo.Load() != 0 { // the image may have a later size already, so any resize may have shrunk it
		size = record.MaxSize
	}
	a.changeRecord.Note(recs, size)
}

// syncChangeRecord makes the record of changed blocks durable. It must precede the report of a checkpoint, because the
// journal's records may be trimmed after that.
func (a *Applier) syncChangeRecord() {
	if a.changeRecord != nil {
		_ = a.changeRecord.Sync() // Sync logs its error; go on, because a full disk needs checkpoints to free space
	}
}
