package units

import (
	"strconv"
	"strings"
)

// Limits formats a volume's rate limits, omitting those that are 0: "iops 2000, bandwidth 100MiB/s".
func Limits(iops, bandwidthBytes int64) string {
	var parts []string
	if iops != 0 {
		parts = append(parts, "iops "+strconv.FormatInt(iops, 10))
	}
	if bandwidthBytes != 0 {
		parts = append(parts, "bandwidth "+Exact(bandwidthBytes)+"/s")
	}
	return strings.Join(parts, ", ")
}
