package disks

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// fakeSysfs builds the directories of block devices. A line has a device's name, its uuid ("-" unless it is a mapped
// device), and the devices below it.
func fakeSysfs(t *testing.T, lines ...string) (root string) {
	root = t.TempDir()
	for _, line := range lines {
		words := strings.Fields(line)
		dir := filepath.Join(root, words[0])
		must(t, os.MkdirAll(dir+"/slaves", 0o700))
		if words[1] != "-" {
			must(t, os.Mkdir(dir+"/dm", 0o700))
			must(t, os.WriteFile(dir+"/dm/name", []byte(words[0]+"\n"), 0o600))
			must(t, os.WriteFile(dir+"/dm/uuid", []byte(words[1]+"\n"), 0o600))
		}
		for _, below := range words[2:] {
			must(t, os.Symlink("../../"+below, dir+"/slaves/"+below))
		}
	}
	return root
}

// Bug: a thin volume passed the probe by its holes, so a dead disk counted as a bad sector, and the client got EIO.
func TestThinVolumeFailsWithEachDiskThatItNeeds(t *testing.T) {
	for name, row := range map[string]struct {
		data  []string
		ofSdb error
		fails bool
	}{
		"healthy":        {[]string{"tdata LVM-d sda sdb"}, nil, false},
		"only disk":      {[]string{"tdata LVM-d sdb"}, syscall.EIO, true},
		"second disk":    {[]string{"tdata LVM-d sda sdb"}, syscall.EIO, true},
		"pulled disk":    {[]string{"tdata LVM-d sda sdc"}, nil, true},
		"encrypted disk": {[]string{"tdata LVM-d luks", "luks CRYPT-l sdb"}, syscall.EIO, true},
		"unrelated disk": {[]string{"tdata LVM-d sda"}, syscall.EIO, false},
		"no device node": {[]string{"tdata LVM-d sdb"}, fs.ErrNotExist, false},
		"leg of md":      {[]string{"tdata LVM-d md0", "md0 - sda sdb"}, syscall.EIO, false},
		"one path":       {[]string{"tdata LVM-d san", "san mpath-s sda sdb"}, syscall.EIO, false},
		"leg in LVM":     {[]string{"tdata LVM-d d_rimage_0 d_rimage_1", "d_rimage_0 LVM-0 sda", "d_rimage_1 LVM-1 sdb"}, syscall.EIO, false},
	} {
		root := fakeSysfs(t, append(row.data, "thin LVM-t tpool", "tpool LVM-p tdata tmeta", "tmeta LVM-m sda", "sda -", "sdb -")...)
		probe := func(node string) error { return map[string]error{"/dev/sdb": row.ofSdb}[node] }
		if err := probeBelow(root+"/thin", probe, map[string]bool{}); (err != nil) != row.fails {
			t.Errorf("%s: got %v, want a failure: %v", name, err, row.fails)
		}
	}
}
