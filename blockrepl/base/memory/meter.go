package memory

import "sync/atomic"

// Meter counts the bytes that all volumes of a server hold of one part. It is safe for concurrent use.
type Meter struct {
	left atomic.Int64 // negative while the volumes hold more than the part
}

// NewMeter returns a meter for a part of size bytes.
func NewMeter(size int64) *Meter {
	m := new(Meter)
	m.left.Store(size)
	return m
}

// Add counts n more bytes, or fewer if n is negative.
func (m *Meter) Add(n int64) { m.left.Add(-n) }

// TooMuch reports whether a volume that holds so many bytes must work them off before it gets more: it holds more than
// is left. A volume that holds nothing always gets more, so it never waits for another volume.
func (m *Meter) TooMuch(held int64) bool { return held > 0 && held > m.left.Load() }
