package client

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
	// Unenforced is empty, except from a server of 0.3.0 that has older peers.
	Unenforced []string `json:"unenforced,omitempty"`
}

// Reached returns the limits that requests are waiting for, and 0 in place of another.
func (l *LimitStatus) Reached() (iops, bandwidthBytes int64) {
	if l.AtIOPS {
		iops = l.IOPS
	}
	if l.AtBandwidth {
		bandwidthBytes = l.BandwidthBytes
	}
	return iops, bandwidthBytes
}
