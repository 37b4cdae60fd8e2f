package disks

import (
	"io/fs"
	"os"

	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
)

// IsDevice reports whether a block device that the operator provided is at path.
func IsDevice(path string) bool {
	_, onDisk := Linked(path)
	if _, thin := lvm.Linked(path); thin || onDisk {
		return false
	}
	st, err := os.Stat(path)
	return err == nil && st.Mode().Type() == fs.ModeDevice
}
