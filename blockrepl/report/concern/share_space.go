package concern

import (
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// A file system refuses writes a little before its last block is used, so "full" begins earlier too.
const (
	fillingPercent = 90
	fullPercent    = 99
	fullFreeBytes  = 1 << 20
)

func percentUsed(used, free int64) int { return int(100 * float64(used) / float64(max(1, used+free))) }

// ShareSpaceText says how full the file system of a share is. It returns "" for nil.
func ShareSpaceText(s *client.ShareSpace) string {
	if s == nil {
		return ""
	}
	return fmt.Sprintf("%s of %s (%d%%), %d of %d inodes (%d%%)", units.Bytes(s.UsedBytes), units.Bytes(s.UsedBytes+s.FreeBytes), percentUsed(s.UsedBytes, s.FreeBytes),
		s.UsedInodes, s.UsedInodes+s.FreeInodes, percentUsed(s.UsedInodes, s.FreeInodes))
}

// SharePercentUsed returns the use of a file system's bytes or of its inodes, whichever is higher.
func SharePercentUsed(s *client.ShareSpace) int {
	return max(percentUsed(s.UsedBytes, s.FreeBytes), percentUsed(s.UsedInodes, s.FreeInodes))
}

// ofShareSpace returns a finding if a share's file system is running out of bytes or inodes.
func ofShareSpace(s *client.ShareStatus) finding.List {
	if s.Space == nil || SharePercentUsed(s.Space) < fillingPercent {
		return nil
	}
	kind := finding.FillingShare
	text := "the share's file system is nearly full: "
	if SharePercentUsed(s.Space) >= fullPercent || s.Space.FreeBytes < fullFreeBytes {
		kind = finding.FullShare
		text = "the share's file system is full: "
	}
	next := finding.Advise("delete files, or enlarge the volume, which adds inodes too: %v", finding.Run("volume resize", s.Volume, "SIZE"))
	if s.Port != 0 {
		next = finding.Manual("delete files, or enlarge the claim in Kubernetes, which adds inodes too")
	}
	return finding.List{finding.About(finding.New(kind, text+ShareSpaceText(s.Space), next), client.SubjectVolume, s.Volume)}
}
