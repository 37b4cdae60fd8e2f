package journaltool

import (
	"sync"

	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// EpochCache caches the epoch of each quarantine's first record. Quarantines never change, and each read of a
// damaged block costs pebble about 50 ms. The zero value is ready, and safe for concurrent use.
type EpochCache struct {
	epochs sync.Map // maps a quarantineKey to the epoch as a string
}

// quarantineKey identifies a quarantine across volumes.
type quarantineKey struct {
	volume record.VolumeID
	journal.Quarantine
}

// FirstEpoch is the function FirstEpoch with a cache.
func (c *EpochCache) FirstEpoch(l *journal.Log, q journal.Quarantine) (string, error) {
	key := quarantineKey{l.Volume(), q}
	if epoch, ok := c.epochs.Load(key); ok {
		return epoch.(string), nil
	}
	epoch, err := FirstEpoch(l, q)
	if err == nil {
		c.epochs.Store(key, epoch)
	}
	return epoch, err
}
