package units

import (
	"fmt"
	"strconv"
	"strings"
)

// The range of a volume's limits. Below it a single request could wait until its client gives the server up.
const (
	IOPSMin      = 10
	IOPSMax      = 100_000_000
	BandwidthMin = 1 << 20 // bytes per second
	BandwidthMax = 1 << 40
)

// ParseIOPS reads a limit of requests per second. "off" is 0.
func ParseIOPS(text string) (int64, error) {
	if text == "off" {
		return 0, nil
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < IOPSMin || n > IOPSMax {
		return 0, fmt.Errorf("iops %q: want a number from %d to %d, such as 2000, or off", text, IOPSMin, IOPSMax)
	}
	return n, nil
}

// ParseBandwidth reads a limit of bytes per second: a size, with or without "/s". "off" is 0.
func ParseBandwidth(text string) (int64, error) {
	if text == "off" {
		return 0, nil
	}
	n, err := ParseSize(strings.TrimSuffix(text, "/s"))
	if err != nil || n < BandwidthMin || n > BandwidthMax {
		return 0, fmt.Errorf("bandwidth %q: want a size per second from %s to %s, such as 100MiB, or off", text, Exact(BandwidthMin), Exact(BandwidthMax))
	}
	return n, nil
}

// Limits formats the limits that are not 0: "iops 2000, bandwidth 100MiB/s".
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
