package window

import (
	"maps"
	"time"
)

// Load says what a link has carried in the last five to ten seconds.
type Load struct {
	Full    bool             // the window was full for at least half of that time, and bytes have moved
	Rate    int64            // bytes a second
	Volumes map[uint64]int64 // bytes by the volume's tag; tag 0 has the copies between servers that name no volume
}

// usage keeps a link's counts for two periods of the length loadSpan.
type usage struct {
	began         time.Duration // when last began, or present if there is no earlier period
	turned        time.Duration // how long after began present began
	present, last counts
}

type counts struct {
	drained     int64
	ticks, full int
	volumes     map[uint64]int64
}

func (u *usage) add(tag uint64, n int64) {
	if n == 0 {
		return
	}
	if u.present.volumes == nil {
		u.present.volumes = map[uint64]int64{}
	}
	u.present.volumes[tag] += n
}

func (u *usage) sample(now time.Duration, full bool) {
	if since := u.began + u.turned; now-since >= loadSpan {
		*u = usage{began: since, turned: now - since, last: u.present}
	}
	u.present.ticks++
	if full {
		u.present.full++
	}
}

// Load returns what the link has lately carried.
func (w *Window) Load() Load {
	w.set.mu.Lock()
	defer w.set.mu.Unlock()
	a, b := &w.usage.last, &w.usage.present
	took := max(w.set.now()-w.usage.began, time.Second)
	load := Load{Rate: int64(float64(a.drained+b.drained) / took.Seconds()), Volumes: map[uint64]int64{}}
	load.Full = load.Rate > 0 && 2*(a.full+b.full) >= max(1, a.ticks+b.ticks)
	maps.Copy(load.Volumes, a.volumes)
	for tag, n := range b.volumes {
		load.Volumes[tag] += n
	}
	return load
}
