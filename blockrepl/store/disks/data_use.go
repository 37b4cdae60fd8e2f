package disks

import "time"

// Comes from: each listing of the disks. Does: finds out whether the disk Data still holds an image, although it takes
// no new ones. Goes to: that listing, which otherwise omits Data.

const (
	// dataHoldsImage must read every link in DATA/images. With more than manyHandles links, it caches its answer for
	// dataUseKept, because every creation of a volume lists the disks several times.
	manyHandles = 64
	dataUseKept = 10 * time.Second
)

type dataUse struct {
	holdsImage bool
	until      time.Time
}

func (s *Set) dataHoldsImage() bool {
	if last := s.dataUse.Load(); last != nil && time.Now().Before(last.until) {
		return last.holdsImage
	}
	links := s.scan()
	now := &dataUse{until: time.Now().Add(dataUseKept)}
	for path, l := range links {
		now.holdsImage = now.holdsImage || isHandle(path) && l.id == ""
	}
	if len(links) > manyHandles {
		s.dataUse.Store(now)
	}
	return now.holdsImage
}
