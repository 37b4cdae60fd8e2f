package image

import (
	"errors"
	"unsafe"

	"golang.org/x/sys/unix"
)

// zero makes n bytes at off read as zeroes, by the cheapest method that the kernel supports for this file:
//
//	file, keep     ZERO_RANGE, else PUNCH_HOLE, else written
//	file, hole     PUNCH_HOLE, else written
//	device, keep   zero-out without unmap, else written
//	device, hole   zero-out with unmap, else without, else written
//	file, keeps    ZERO_RANGE, else written
//
// Each method guarantees zeroes. A device's discard alone does not, and is not used. A short range that stays
// allocated is written, which is cheaper.
func (d *file) zero(off, n int64, hole bool) error {
	if n <= 0 {
		return nil
	}
	keeps := !d.device && d.keeps.Load()
	if n < zeroByWriting && (!hole || keeps) {
		return d.writeZeroes(off, n)
	}
	if d.device {
		return d.zeroDevice(off, n, hole)
	}
	if (keeps || !hole) && !d.noZero {
		err := d.fallocate(unix.FALLOC_FL_ZERO_RANGE, off, n)
		// If ZERO_RANGE is unsupported or lacks space, fall through: punch a hole instead, or write zeroes if the
		// blocks must stay allocated.
		if err == nil || !unsupported(err) && !isNoSpace(err) {
			return err
		}
		d.noZero = unsupported(err)
	}
	if !keeps && !d.noPunch {
		err := d.fallocate(unix.FALLOC_FL_PUNCH_HOLE, off, n)
		if err == nil || !unsupported(err) {
			return err
		}
		d.noPunch = true
	}
	return d.writeZeroes(off, n)
}

// zeroDevice zeroes n bytes at off of a block device. It writes the partial blocks at both ends itself, because the
// kernel's zero-out accepts only whole blocks.
func (d *file) zeroDevice(off, n int64, hole bool) error {
	lo := (off + d.block - 1) / d.block * d.block
	hi := (off + n) / d.block * d.block
	if lo >= hi {
		return d.writeZeroes(off, n)
	}
	if err := d.writeZeroes(off, lo-off); err != nil {
		return err
	}
	if err := d.writeZeroes(hi, off+n-hi); err != nil {
		return err
	}
	for lo < hi {
		step := min(hi-lo, zeroStep)
		if err := d.zeroOut(lo, step, hole); err != nil {
			return err
		}
		lo += step
	}
	return nil
}

func (d *file) zeroOut(off, n int64, hole bool) error {
	if hole && !d.noPunch {
		err := d.fallocate(unix.FALLOC_FL_PUNCH_HOLE, off, n)
		if err == nil || !unsupported(err) {
			return err
		}
		d.noPunch = true
	}
	if !d.noZero {
		err := d.blkZeroOut(off, n)
		if err == nil || !unsupported(err) {
			return err
		}
		d.noZero = true
	}
	return d.writeZeroes(off, n)
}

func (d *file) blkZeroOut(off, n int64) error {
	extent := [2]uint64{uint64(off), uint64(n)}
	return uninterrupted(func() error { return ioctl(d.fd, unix.BLKZEROOUT, unsafe.Pointer(&extent)) })
}

func (d *file) fallocate(mode uint32, off, n int64) error {
	defer d.freed.Add(1)
	return uninterrupted(func() error { return unix.Fallocate(d.fd, mode|unix.FALLOC_FL_KEEP_SIZE, off, n) })
}

func (d *file) writeZeroes(off, n int64) error {
	for n > 0 {
		z := zeroes[:min(n, zeroBuffer)]
		if err := d.write(z, off); err != nil {
			return err
		}
		off += int64(len(z))
		n -= int64(len(z))
	}
	return nil
}

func unsupported(err error) bool {
	return errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.ENOSYS) ||
		errors.Is(err, unix.ENOTTY) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENODEV)
}

// FastZero reports whether a range of any length can be zeroed quickly: the file system can punch holes, or a
// Thin discards and at worst reads. Another device's zero-out may be as slow as writing.
func (im *Image) FastZero() bool {
	d, ok := im.bare().(*file)
	_, discards := im.bare().(*thin)
	return ok && d.punches || discards
}

// probe sets d.punches if the file system can punch holes. It tries that beyond the file's end, where it changes
// nothing. The file may be longer than the volume.
func (d *file) probe() {
	st, err := d.f.Stat()
	d.punches = err == nil && !d.device && d.fallocate(unix.FALLOC_FL_PUNCH_HOLE, max(st.Size(), d.size), 4096) == nil
}
