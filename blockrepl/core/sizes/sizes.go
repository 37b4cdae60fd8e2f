// Package sizes formats a number of bytes. Package units builds on it. So do the errors of package placement, which may
// not import units because that is in a higher layer.
package sizes

import "strconv"

// Unit is a power of 1024.
type Unit uint8

// The units, each with its exponent as its value.
const (
	KiB Unit = iota + 1
	MiB
	GiB
	TiB
	PiB
)

var names = [...]string{KiB: "KiB", MiB: "MiB", GiB: "GiB", TiB: "TiB", PiB: "PiB"}

func (u Unit) bytes() int64 { return 1 << (10 * u) }

// Format formats bytes in the largest unit between least and most in which the value is at least 1, or else in least.
// The function round, such as math.Ceil, rounds the value to one decimal.
func Format(bytes int64, least, most Unit, round func(float64) float64) string {
	u := most
	for u > least && bytes < u.bytes() {
		u--
	}
	return strconv.FormatFloat(round(float64(bytes)/float64(u.bytes())*10)/10, 'f', -1, 64) + " " + names[u]
}
