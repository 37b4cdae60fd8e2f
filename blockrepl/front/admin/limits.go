package admin

import "time"

// Bounds of the HTTP servers.
const (
	headerMax      = 64 << 10 // bytes
	headerWait     = 10 * time.Second
	idleWait       = 2 * time.Minute
	metricsConnMax = 64 // connections to the metrics address; beyond it the oldest is closed
)
