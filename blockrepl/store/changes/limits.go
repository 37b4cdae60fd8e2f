package changes

// BlockBytes is the unit of the record. A change of a part of a block names the whole block.
const BlockBytes = 4096

// Limits are the bounds of a Store, each with the behavior when it is reached.
type Limits struct {
	// LogBytes bounds a log, which every start and every query reads. Its entries then move to a run.
	LogBytes int64
	// Pending bounds the entries that wait in memory while the disk is full or slow. Neighbours are then joined, so the
	// record names more blocks than have changed.
	Pending int
	// Runs bounds the runs of a volume while they cannot be merged. The record then forgets its oldest changes.
	Runs int
}

var defaultLimits = Limits{LogBytes: 128 << 10, Pending: 1 << 20, Runs: 1024}

const (
	// logBytesMax bounds what is read of a log at a start. No log that this package writes comes near it.
	logBytesMax = 4 << 20
	pageBytes   = 4096
	// readPages and writePages are the pages of a run that one call reads or writes.
	readPages  = 8
	writePages = 256
	// syncPages is the number of pages after which a growing run is fsynced, so that the journal's fsyncs never queue
	// behind more.
	syncPages = 16 * writePages
	// A run that is being written leaves spareTimes its size free, but between spareLeast and spareMost bytes, because a
	// server gives up histories and snapshots when its disk gets tight. With less, a merge waits and an inheritance fails.
	spareTimes = 16
	spareLeast = 128 << 20
	spareMost  = 2 << 30
)
