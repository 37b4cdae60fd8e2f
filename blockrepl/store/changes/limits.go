package changes

// BlockBytes is the granularity at which changes are tracked. A write to a part of a block counts as a change of the
// whole block.
const BlockBytes = 4096

// Limits are the bounds of a Store, each with the behavior when it is reached.
type Limits struct {
	// LogBytes bounds the size of a volume's log file, because every start and every query reads all of it. The entries
	// of a full log move to a run (a sorted file).
	LogBytes int64
	// Pending bounds the entries that wait in memory while the disk is full or slow. Beyond the limit, neighbouring
	// entries are joined, so queries return more blocks than have changed.
	Pending int
	// Runs bounds the number of a volume's runs (sorted files) while they cannot be merged. Beyond the limit, the
	// oldest changes are forgotten.
	Runs int
}

var defaultLimits = Limits{LogBytes: 128 << 10, Pending: 1 << 20, Runs: 1024}

const (
	// logBytesMax bounds how much of a log file Open reads. No log that this package writes comes near this size.
	logBytesMax = 4 << 20
	pageBytes   = 4096
	// readPages and writePages are how many pages of a run file are read or written in one system call.
	readPages  = 8
	writePages = 256
	// syncPages is the number of pages after which a growing run file is fsynced, so that the journal's fsyncs never
	// wait behind more unsynced data than that.
	syncPages = 16 * writePages
	// Writing a run file must leave spareTimes the run's size free on the disk, clamped between spareLeast and
	// spareMost bytes, because a server gives up histories and snapshots when its disk gets tight. With less free
	// space, a merge is postponed and Inherit fails.
	spareTimes = 16
	spareLeast = 128 << 20
	spareMost  = 2 << 30
	// yieldAbove is the size that a record may keep while its disk has less than spareLeast free.
	yieldAbove = 1 << 20
)
