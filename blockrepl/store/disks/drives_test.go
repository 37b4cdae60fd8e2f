package disks

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"
)

func TestPartitionsAndLogicalVolumesShareTheirDrive(t *testing.T) {
	sys := t.TempDir()
	for _, dir := range []string{"sda/sda1/partition", "sda/sda2/partition", "sdb/slaves", "md0/slaves", "dm-0/slaves"} {
		must(t, os.MkdirAll(filepath.Join(sys, dir), 0o700))
	}
	for link, to := range map[string]string{"md0/slaves/sda2": "sda/sda2", "md0/slaves/sdb": "sdb", "dm-0/slaves/md0": "md0"} {
		must(t, os.Symlink(filepath.Join(sys, to), filepath.Join(sys, link)))
	}
	for _, c := range []struct {
		a, b string
		want bool
	}{{"sda/sda1", "sda/sda2", true}, {"sda/sda1", "sdb", false}, {"dm-0", "sda/sda1", true}, {"dm-0", "sdb", true}} {
		if got := overlap(leaves(filepath.Join(sys, c.a), layersMax), leaves(filepath.Join(sys, c.b), layersMax)); got != c.want {
			t.Errorf("%s and %s share a drive: %v, want %v", c.a, c.b, got, c.want)
		}
	}
}

func TestPathBelongsToTheInnermostMount(t *testing.T) {
	const table = `22 1 8:1 / / rw - ext4 /dev/sda1 rw
30 22 0:41 / /srv/my\040disk rw shared:1 - zfs tank/x rw
31 22 0:42 /sub /srv/my rw - btrfs /dev/sdb rw
`
	for path, want := range map[string]string{"/srv/my disk/a": "tank/x", "/srv/my": "/dev/sdb", "/srv/mine": "/dev/sda1"} {
		above, err := mountinfo.GetMountsFromReader(strings.NewReader(table), mountinfo.ParentsFilter(path))
		must(t, err)
		if _, got := innermost(above); got != want {
			t.Errorf("%s is on %s, want %s", path, got, want)
		}
	}
}
