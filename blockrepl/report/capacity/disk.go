package capacity

import (
	"fmt"
	"math"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
)

const (
	// A disk gets a warning once it is FullPercent full, or if it would fill within GrowthDays at the last day's rate
	// of growth. deploy/grafana/alerts.yaml repeats both numbers.
	FullPercent = 85
	GrowthDays  = 7
	// PromisedWarn applies to a disk without an overcommit limit: it gets a warning once its volumes are promised more
	// than this multiple of its size.
	PromisedWarn = 2

	mib = 1 << 20
	// slackMost bounds the safety margin that Largest subtracts from the free space. The margin is needed because
	// journals and logs grow between the status and the command that relies on it.
	slackMost = 64 * mib
)

// Balanced returns s with OtherBytes set, so that the kinds of use add up to the used space. Their sum may exceed it,
// because clones, the journal and images may share blocks, and a file system may compress. The figures are then
// reduced, that of the images first.
func Balanced(s client.DiskSpace) client.DiskSpace {
	s.FreeBytes = min(s.FreeBytes, s.SizeBytes)
	s.OtherBytes = s.UsedBytes()
	for _, kind := range []*int64{&s.SnapshotBytes, &s.JournalBytes, &s.RemovedBytes, &s.ImageBytes} {
		*kind = min(max(0, *kind), s.OtherBytes)
		s.OtherBytes -= *kind
	}
	return s
}

// Largest returns the size of the largest new volume of which d would take a copy: all of it must fit into the free
// space, and into the overcommit limit.
func Largest(d *client.DiskStatus) int64 {
	if d.State != client.DiskOK {
		return 0
	}
	free := d.FreeBytes - min(max(d.FreeBytes/1000, mib), slackMost)
	return max(0, min(free, headroom(d), units.VolumeMax)) / mib * mib
}

// headroom returns how many more bytes d's overcommit limit allows to be promised to volumes.
func headroom(d *client.DiskStatus) int64 {
	limit := d.Overcommit * float64(d.SizeBytes)
	if d.Overcommit <= 0 || limit >= math.MaxInt64 {
		return math.MaxInt64
	}
	return max(0, int64(limit)-d.PromisedBytes)
}

// ForPlacement returns d as package placement sees it.
func ForPlacement(d *client.DiskStatus) placement.Disk {
	disk := placement.Disk{Name: d.Name, Tags: d.Tags, TotalBytes: d.SizeBytes, FreeBytes: max(0, d.FreeBytes-d.ReserveBytes), SizeBytes: d.PromisedBytes,
		Overcommit: d.Overcommit, Draining: d.State == client.DiskDraining}
	if d.State == client.DiskFailed || d.State == client.DiskClosed {
		disk.Unfit = string(d.State) + " disk"
	}
	return disk
}

// Warnings returns the warnings about a server's disks.
func Warnings(s *client.ServerStatus) (list []client.DiskWarning) {
	for i := range s.Disks {
		d := &s.Disks[i]
		if d.State == client.DiskFailed || d.SizeBytes <= 0 {
			continue
		}
		name := s.Server + "/" + d.Name
		warn := func(kind, text string, next client.Advice) {
			list = append(list, client.DiskWarning{Server: s.Server, Disk: d.Name, Kind: kind, Text: text, Next: next.Text, Advice: next})
		}
		makeSpace := finding.Advise("add space, or see what takes the space: %v", finding.Run("disk list"))
		if Percent(d.DiskSpace) >= FullPercent {
			warn(client.WarnFull, fmt.Sprintf("disk %s is %d%% full, with %s free", name, Percent(d.DiskSpace), units.Bytes(d.FreeBytes)), makeSpace)
		}
		if text := growthText(d); text != "" {
			warn(client.WarnGrowth, "disk "+name+" "+text, makeSpace)
		}
		if text := Overpromised(s.Server, ForPlacement(d)); text != "" {
			next := finding.Manual("writes wait once the disk is full; add space, or limit new volumes with `overcommit` in the server's configuration")
			if d.Overcommit > 0 {
				next = finding.Advise("add space, remove volumes, or move copies to emptier disks: %v", finding.Run("server balance", "--move-copies"))
			}
			warn(client.WarnPromised, text, next)
		}
	}
	return list
}

// Overpromised returns a warning if the volumes on d are promised more space than its overcommit limit allows, or,
// without a limit, more than PromisedWarn times its size. Otherwise it returns "".
func Overpromised(server string, d placement.Disk) string {
	limit := float64(PromisedWarn)
	above := ""
	if d.Overcommit > 0 {
		limit = d.Overcommit
		above = fmt.Sprintf(", although its overcommit is %g", d.Overcommit)
	}
	if d.TotalBytes <= 0 || float64(d.SizeBytes) <= limit*float64(d.TotalBytes) {
		return ""
	}
	return fmt.Sprintf("%s are promised on disk %s/%s, %s times its size%s", units.Bytes(d.SizeBytes), server, d.Name, Times(d.SizeBytes, d.TotalBytes), above)
}

// growthText says when d will be full, if the last hour's growth would fill it within a day, or the last day's within
// GrowthDays. Otherwise it returns "".
func growthText(d *client.DiskStatus) string {
	const day = 24 // hours
	left := max(0, d.FreeBytes-d.ReserveBytes)
	grown, period, hours := d.HourGrowthBytes, "hour", int64(1)
	if grown <= 0 || left/day >= grown {
		grown, period, hours = d.GrowthBytes, "day", day
		if grown <= 0 || left/GrowthDays >= grown {
			return ""
		}
	}
	when := "within two hours"
	if n := hours * left / grown; n >= 2*day {
		when = fmt.Sprintf("in about %d days", n/day)
	} else if n >= 2 {
		when = fmt.Sprintf("in about %d hours", n)
	}
	return fmt.Sprintf("grew by %s in the last %s, and at that rate is full %s", units.Bytes(grown), period, when)
}
