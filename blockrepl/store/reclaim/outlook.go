package reclaim

// Outlook shows how far a store is from dropping named snapshots, or from being full because of held ones.
type Outlook struct {
	Disk
	All    int64 // bytes of old contents that all snapshots take
	Named  int64 // bytes of old contents that named snapshots take
	Yields int64 // bytes that are deleted before any named snapshot: records and automatic snapshots
	// Largest is the volume whose named snapshots take the most, and Held tells whether any snapshot is held.
	Largest string
	Held    bool

	volume      string
	bytes, most int64 // bytes of named snapshots: of the volume last added, and of Largest
}

// Add adds one snapshot to the totals. The snapshots of one volume must be added one after the other.
func (o *Outlook) Add(volume string, bytes int64, automatic, held bool) {
	o.All += bytes
	if automatic {
		o.Yields += bytes
		return
	}
	if volume != o.volume {
		o.volume = volume
		o.bytes = 0
	}
	o.Named += bytes
	o.Held = o.Held || held
	o.bytes += bytes
	if o.bytes > o.most {
		o.Largest = volume
		o.most = o.bytes
	}
}

// Left returns how many more bytes the disk can take before a named snapshot is deleted.
func (o *Outlook) Left() int64 { return max(0, o.Free+o.Yields-o.Scarce()) }

// AtRisk reports whether the operator should act, because named snapshots may soon be deleted for space. They must be
// large enough to be worth deleting, and Left must be less than a tenth of the disk, half of their size, or the
// journal's reserve.
func (o *Outlook) AtRisk() bool {
	return o.worthDeleting(Offer{Class: Named, Bytes: o.Named}) && o.Left() < max(o.Total/10, o.Named/2, o.Reserve)
}
