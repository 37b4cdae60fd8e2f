package journal

// Sizes is a journal's space overhead beyond its records, in bytes.
type Sizes struct {
	// MemTable is the size of pebble's memtable, the default for Options.MemTableBytes.
	MemTable int64
	// Reserve is the space that ordinary writes must leave free, the default for Options.ReserveBytes. The ballast file
	// has the same size.
	Reserve int64
}

// SizesOf returns the sizes for a file system of total bytes, which is 0 if unknown.
//
// Pebble does not survive a full disk, and can free its logs only by flushing them to tables, which needs space
// for all memtables. The memtables' size therefore determines the reserve, and a small disk gets small memtables. Above
// 4 GiB larger memtables gain nothing; below, more short-lived records reach a table.
//
//	file system   memtable   reserve   ballast
//	    512 MiB      8 MiB    32 MiB    32 MiB
//	      1 GiB     16 MiB    56 MiB    56 MiB
//	 ≥    4 GiB     64 MiB   200 MiB   200 MiB
func SizesOf(total int64) Sizes {
	m := int64(memTableSize)
	if total > 0 {
		m = min(max(total/64, memTableLeast), memTableSize)
	}
	return Sizes{MemTable: m, Reserve: memTables*m + slackBytes}
}
