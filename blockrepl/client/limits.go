package client

// The range of a volume's limits. Below it a single request could wait until its client gives the server up.
const (
	IOPSMin      = 10
	IOPSMax      = 100_000_000
	BandwidthMin = 1 << 20 // bytes per second
	BandwidthMax = 1 << 40
)

// LimitStatus describes the limits of a volume's clients, and their effect.
type LimitStatus struct {
	IOPS           int64 `json:"iops,omitempty"`            // requests per second; 0: no limit
	BandwidthBytes int64 `json:"bandwidth_bytes,omitempty"` // per second; 0: no limit
	// Limited is set if requests have waited within the last three seconds; AtIOPS and AtBandwidth say for which
	// limit. The master reports that for the clients of all servers, and another server for its own.
	Limited     bool `json:"limited"`
	AtIOPS      bool `json:"at_iops,omitempty"`
	AtBandwidth bool `json:"at_bandwidth,omitempty"`
	// Waits counts the requests that have waited on this server since it opened the volume, and WaitSeconds their time.
	Waits       uint64  `json:"waits"`
	WaitSeconds float64 `json:"wait_seconds"`
}
