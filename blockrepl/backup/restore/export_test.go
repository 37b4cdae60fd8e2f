package restore

import (
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
)

// The tests that use modeltest cannot be in this package, which it links. This file lends them its internals.

const (
	SlowAfter    = slowAfter
	UnsampledMax = unsampledMax
)

var (
	NewDigestCheck = newDigestCheck
	PutDigests     = putDigests
)

func (p *Plan) SetRead(to []archive.LoadedSegment) { p.read = to }

func (c *digestCheck) Want() sums.Digests { return c.want }
