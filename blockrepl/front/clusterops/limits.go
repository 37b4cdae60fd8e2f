package clusterops

import "time"

const (
	// recordsMax is the page size of the journal endpoint, in records.
	recordsMax = 1000
	// forgetTimeout bounds how long forget waits for the other in-sync servers to record the exclusion.
	forgetTimeout = 5 * time.Second
)
