package capacity

import (
	"fmt"
	"math"
	"strconv"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/sizes"
)

// namesMax bounds the servers and disks that a sentence names.
const namesMax = 5

// Percent returns how full s is, rounded down.
func Percent(s client.DiskSpace) int {
	return int(100 * float64(s.UsedBytes()) / float64(max(s.SizeBytes, 1)))
}

// Times formats the ratio part/whole. It rounds up, so that a ratio just above a limit never reads as the limit itself.
func Times(part, whole int64) string {
	return strconv.FormatFloat(math.Ceil(100*float64(part)/float64(max(whole, 1)))/100, 'f', -1, 64)
}

// AtMost formats the size of a volume that can be made. It rounds down, so that `volume create` accepts the text.
func AtMost(bytes int64) string {
	if bytes >= 1<<30 { // round down to whole KiB, because `volume create` rounds a size up to sectors
		return sizes.Format(bytes>>10<<10, sizes.GiB, sizes.TiB, math.Floor)
	}
	return fmt.Sprintf("%d MiB", bytes/mib)
}

// OfferText describes the largest new volume.
func OfferText(o client.Offer) string {
	copies := fmt.Sprintf("%d copies", o.Copies)
	if o.Copies == 1 {
		copies = "1 copy"
	}
	if o.LargestBytes == 0 {
		return "no new volume with " + copies + " fits"
	}
	return fmt.Sprintf("the largest new volume with %s is %s", copies, AtMost(o.LargestBytes))
}

// LossText describes the loss of the largest server, or returns "" if no copy would be rebuilt.
func LossText(l *client.ServerLoss) string {
	switch {
	case l == nil || l.Copies == 0:
		return ""
	case l.Fits:
		return fmt.Sprintf("if server %s, the largest, were lost, its copies (%s) would fit on the others", l.Server, units.Bytes(l.DataBytes))
	}
	return fmt.Sprintf("if server %s, the largest, were lost, %d of its %d copies would not fit on the others: %s", l.Server, l.Unplaced, l.Copies, l.Reason)
}

// UncountedText names the servers and disks that the capacity totals leave out, or returns "".
func UncountedText(list []client.Uncounted) string {
	if len(list) == 0 {
		return ""
	}
	var parts []string
	for _, u := range list {
		parts = append(parts, fmt.Sprintf("%s (%s)", u.Name, u.Reason))
	}
	return "not counted: " + units.Some(parts, namesMax)
}
