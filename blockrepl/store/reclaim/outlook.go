package reclaim

// Outlook shows how far a store is from being full, and what its snapshots take.
type Outlook struct {
	Disk
	All    int64 // bytes of old contents that all snapshots take
	Named  int64 // bytes of old contents that named snapshots take
	Yields int64 // bytes that the server frees by itself: records and automatic snapshots
	// Largest is the volume whose named snapshots take the most.
	Largest string

	volume      string
	bytes, most int64 // bytes of named snapshots: of the volume last added, and of Largest
}

// Add adds one snapshot to the totals. The snapshots of one volume must be added one after the other.
func (o *Outlook) Add(volume string, bytes int64, automatic bool) {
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
	o.bytes += bytes
	if o.bytes > o.most {
		o.Largest = volume
		o.most = o.bytes
	}
}

// Left returns how many more bytes the disk can take before its space is scarce.
func (o *Outlook) Left() int64 { return max(0, o.Free+o.Yields-o.Scarce()) }

// AtRisk reports whether named snapshots may soon fill the disk. They must be large enough to be worth removing, and Left
// must be less than a tenth of the disk, half of their size, or the journal's reserve.
func (o *Outlook) AtRisk() bool {
	return o.Named > o.Reserve/16 && o.Left() < max(o.Total/10, o.Named/2, o.Reserve)
}
