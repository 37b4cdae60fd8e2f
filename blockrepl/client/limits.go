package client

// LimitStatus describes the rate limits for a volume's clients, and their effect.
type LimitStatus struct {
	IOPS           int64 `json:"iops,omitempty"`            // requests per second; 0: no limit
	BandwidthBytes int64 `json:"bandwidth_bytes,omitempty"` // per second; 0: no limit
	// Limited is set if a rate limit has delayed requests within the last three seconds; AtIOPS and AtBandwidth say
	// which limit. The master reports this for the clients of all servers, and any other server for its own clients.
	Limited     bool `json:"limited"`
	AtIOPS      bool `json:"at_iops,omitempty"`
	AtBandwidth bool `json:"at_bandwidth,omitempty"`
	// Waits counts the requests that a limit has delayed on this server since it opened the volume. WaitSeconds is
	// their total delay.
	Waits       uint64  `json:"waits"`
	WaitSeconds float64 `json:"wait_seconds"`
}

// Reached returns the rate limits that are delaying requests now. It returns 0 for a limit that is not.
func (l *LimitStatus) Reached() (iops, bandwidthBytes int64) {
	if l.AtIOPS {
		iops = l.IOPS
	}
	if l.AtBandwidth {
		bandwidthBytes = l.BandwidthBytes
	}
	return iops, bandwidthBytes
}
