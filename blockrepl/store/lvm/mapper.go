package lvm

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Comes from: pool.go. Does: reads and parses the state of thin pools and volumes, as `dmsetup status` and
// `dmsetup table` print it. Goes to: the caller. The formats are in the kernel's
// Documentation/admin-guide/device-mapper/thin-provisioning.rst.

const sectorBytes = 512

// target is the first target in the table of a device-mapper device.
type target struct {
	device uint64
	uuid   string
	kind   string
	params string
}

// askMapper returns a device's status from the device mapper, or its mapping table if table is set. It asks without a
// flush, because a flush would commit the pool's metadata, and may block.
func askMapper(device string, table bool) (target, error) {
	control, err := os.OpenFile("/dev/mapper/control", os.O_RDWR, 0)
	if err != nil {
		return target{}, err
	}
	defer control.Close() // nothing was written
	var q struct {
		unix.DmIoctl
		unix.DmTargetSpec
		params [1024]byte
	}
	q.Version = [3]uint32{unix.DM_VERSION_MAJOR}
	q.Data_size = uint32(unsafe.Sizeof(q))
	q.Data_start = unix.SizeofDmIoctl
	q.Flags = unix.DM_NOFLUSH_FLAG
	if table {
		q.Flags |= unix.DM_STATUS_TABLE_FLAG
	}
	copy(q.Name[:len(q.Name)-1], device)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, control.Fd(), unix.DM_TABLE_STATUS, uintptr(unsafe.Pointer(&q))); errno != 0 {
		return target{}, fmt.Errorf("ask the device mapper for %s: %w", device, errno)
	}
	if q.Target_count == 0 || q.Flags&unix.DM_BUFFER_FULL_FLAG != 0 || q.Data_start != unix.SizeofDmIoctl {
		return target{}, fmt.Errorf("device %s has no device-mapper table that can be read", device)
	}
	return target{q.Dev, unix.ByteSliceToString(q.Uuid[:]), unix.ByteSliceToString(q.Target_type[:]), unix.ByteSliceToString(q.params[:])}, nil
}

// poolSpace is a measurement of a pool, in bytes.
type poolSpace struct {
	free, total, chunk int64
	device             uint64
	uuid               string // of the volume group and the pool
}

// measurePool asks the device mapper for the free space of a thin pool. It tries the name with "-tpool" first, because
// LVM adds that layer once the pool has thin volumes.
func (s *Store) measurePool(pool Name) (poolSpace, error) {
	device := pool.mapped() + "-tpool"
	status, err := s.mapper(device, false)
	if err != nil {
		device = pool.mapped()
		status, err = s.mapper(device, false)
	}
	if err != nil {
		return poolSpace{}, err
	}
	table, err := s.mapper(device, true)
	if err != nil {
		return poolSpace{}, err
	}
	return parsePool(status, table)
}

const (
	// mappingsPerBlock is how many chunks a half-full block of metadata maps.
	mappingsPerBlock = 126
	// metaSpareMost bounds the blocks of a pool's metadata that are left free, because a transaction of the kernel
	// copies the blocks that it changes.
	metaSpareMost = 1024
)

// parsePool computes a pool's space from its status and table. It counts as free only the chunks that the metadata can
// still map, because a pool without free metadata fails writes at once. A pool that is read-only, damaged or unsuitable
// (see findPool) has no free space.
func parsePool(status, table target) (poolSpace, error) {
	var skip, mode string
	var sectors, metaUsed, meta, used, chunks int64
	if _, err := fmt.Sscan(table.params, &skip, &skip, &sectors); err != nil || table.kind != "thin-pool" || sectors <= 0 {
		return poolSpace{}, fmt.Errorf("unexpected table: %s %s", table.kind, table.params)
	}
	s := poolSpace{chunk: sectors * sectorBytes, device: status.device}
	s.uuid, _, _ = strings.Cut(strings.TrimPrefix(status.uuid, "LVM-"), "-") // the suffix names the layer
	if status.params == "Fail" || status.params == "Error" {
		return s, nil
	}
	if _, err := fmt.Sscanf(status.params, "%s %d/%d %d/%d %s %s", &skip, &metaUsed, &meta, &used, &chunks, &skip, &mode); err != nil {
		return poolSpace{}, fmt.Errorf("unexpected status: %s", status.params)
	}
	s.total = chunks * s.chunk
	unfit := func(word string) bool {
		return word == "needs_check" || word == "skip_block_zeroing" || word == "ignore_discard"
	}
	if mode != "ro" && !slices.ContainsFunc(strings.Fields(status.params+" "+table.params), unfit) {
		mappable := (meta - metaUsed - min(meta/16, metaSpareMost)) * mappingsPerBlock
		s.free = max(0, min(chunks-used, mappable)) * s.chunk
	}
	return s, nil
}

// Allocated returns the bytes that an active thin volume has in its pool. It runs no program.
func (s *Store) Allocated(lv Name) (int64, error) {
	bytes, _, err := s.allocation(lv)
	return bytes, err
}

// allocation returns the bytes that a thin volume has in its pool, and the byte offset at which its last allocated
// chunk ends.
func (s *Store) allocation(lv Name) (bytes, end int64, err error) {
	status, err := s.mapper(lv.mapped(), false)
	if err != nil {
		return 0, 0, err
	}
	var sectors, last int64
	n, _ := fmt.Sscan(status.params, &sectors, &last) // an empty volume has "-" as its last sector
	switch {
	case status.kind == "thin" && n == 2:
		return sectors * sectorBytes, (last + 1) * sectorBytes, nil
	case status.kind == "thin" && n == 1 && sectors == 0:
		return 0, 0, nil
	}
	return 0, 0, fmt.Errorf("logical volume %s has the status %s %s", lv, status.kind, status.params)
}
