package overview

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Rate is a volume's client traffic per second.
type Rate struct {
	Writes, Reads           float64 // requests
	WrittenBytes, ReadBytes float64
}

// RatesSince returns each volume's rates since an earlier status; took is the time between the two. It skips
// servers that are missing from either status or whose counters were reset by a restart, and omits volumes
// with no server left.
func RatesSince(s *client.ClusterStatus, before *client.ClusterStatus, took time.Duration) map[string]Rate {
	rates := map[string]Rate{}
	if before == nil || took <= 0 {
		return rates
	}
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		old := before.ClusterVolume(v.Name)
		if old == nil {
			continue
		}
		was := map[string]client.ServedStatus{}
		for _, served := range old.Served {
			was[served.Server] = served
		}
		for _, now := range v.Served {
			old, ok := was[now.Server]
			if !ok || now.Reads < old.Reads || now.Writes < old.Writes || now.ReadBytes < old.ReadBytes || now.WrittenBytes < old.WrittenBytes {
				continue
			}
			a := func(now, old uint64) float64 { return float64(now-old) / took.Seconds() }
			r := rates[v.Name]
			r.Writes += a(now.Writes, old.Writes)
			r.Reads += a(now.Reads, old.Reads)
			r.WrittenBytes += a(now.WrittenBytes, old.WrittenBytes)
			r.ReadBytes += a(now.ReadBytes, old.ReadBytes)
			rates[v.Name] = r
		}
	}
	return rates
}
