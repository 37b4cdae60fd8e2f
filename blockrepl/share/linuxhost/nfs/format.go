package nfs

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"golang.org/x/sys/unix"
)

// format is a type of file system.
type format struct {
	name          string
	program       string // which makes it
	debianPackage string
	arguments     []string
	sizeMinBytes  int64
	mountOptions  string
}

var (
	// The volume is all zeroes, so mkfs need not discard it nor clear the journal. "-T default" gives a small volume the
	// layout of a large one, because it may grow.
	ext4 = &format{
		name: "ext4", program: "mkfs.ext4", debianPackage: "e2fsprogs", sizeMinBytes: 16 << 20,
		arguments:    []string{"-q", "-F", "-T", "default", "-b", "4096", "-m", "0", "-E", "nodiscard,lazy_itable_init=1,lazy_journal_init=1"},
		mountOptions: "discard,errors=remount-ro",
	}
	// A clone has the UUID of its source, and both may be shared from one host.
	xfs = &format{
		name: "xfs", program: "mkfs.xfs", debianPackage: "xfsprogs", sizeMinBytes: 300 << 20,
		arguments:    []string{"-q", "-f", "-K"},
		mountOptions: "discard,nouuid",
	}
)

// formatOf returns the format that the share asks for, in case its volume is all zeroes.
func formatOf(share gateway.Share) (*format, error) {
	switch cmp.Or(share.FileSystem, ext4.name) {
	case ext4.name:
		return ext4, nil
	case xfs.name:
		return xfs, nil
	}
	return nil, fmt.Errorf("the file system %q is neither ext4 nor xfs", share.FileSystem)
}

// headBytes is the part of a device that holds the superblock of either format.
const headBytes = 4096

// superblock is what the head of a device says about it.
type superblock struct {
	format *format // nil if the device has no complete file system of ours
	// blank is set if the head is as mkfs leaves it until it has finished: mkfs.ext4 writes the superblock last, and
	// mkfs.xfs marks it as in progress.
	blank      bool
	blockBytes int64
	blocks     int64

	noJournal    bool // ext4
	hasErrors    bool // ext4
	inodePercent byte // XFS: the most space that inodes may take
}

func parseSuperblock(head []byte) superblock {
	const partitionTable = "\x55\xaa" // which may have been written over a file system
	switch {
	case bytes.HasPrefix(head, []byte("XFSB")):
		return parseXFS(head)
	case string(head[1024+0x38:][:2]) == "\x53\xef" && string(head[510:512]) != partitionTable:
		return parseExt4(head[1024:])
	}
	return superblock{blank: slices.Max(head) == 0}
}

// parseXFS reads the kernel's struct xfs_dsb.
func parseXFS(b []byte) superblock {
	if inProgress := b[126]; inProgress != 0 {
		return superblock{blank: true}
	}
	return superblock{
		format: xfs, blockBytes: int64(binary.BigEndian.Uint32(b[4:])), blocks: int64(binary.BigEndian.Uint64(b[8:])),
		inodePercent: b[127],
	}
}

// parseExt4 reads the kernel's struct ext4_super_block.
func parseExt4(b []byte) superblock {
	const stateErrors, compatJournal, incompat64Bit = 0x2, 0x4, 0x80
	word := func(offset int) int64 { return int64(binary.LittleEndian.Uint32(b[offset:])) }
	s := superblock{
		format: ext4, blockBytes: 1024 << min(word(0x18), 6), blocks: word(0x4),
		noJournal: word(0x5c)&compatJournal == 0, hasErrors: b[0x3a]&stateErrors != 0,
	}
	if word(0x60)&incompat64Bit != 0 {
		s.blocks |= word(0x150) << 32
	}
	return s
}

// readSuperblock bypasses the cache, so it also shows whether the device works.
func readSuperblock(device string) (superblock, error) {
	f, err := os.OpenFile(device, os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return superblock{}, err
	}
	defer f.Close()
	head, err := unix.Mmap(-1, 0, headBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON) // for its alignment
	if err != nil {
		return superblock{}, os.NewSyscallError("mmap", err)
	}
	defer unix.Munmap(head)
	if _, err := f.ReadAt(head, 0); err != nil {
		return superblock{}, fmt.Errorf("read the first block of %s: %w", device, err)
	}
	return parseSuperblock(head), nil
}

// prepareVolume makes sure that the device has a file system that can be mounted, and returns its superblock.
func prepareVolume(ctx context.Context, request export.Request, l *ledger) (superblock, error) {
	found, err := readSuperblock(request.Device)
	if err == nil && found.format == nil {
		found, err = formatVolume(ctx, request, l, found)
	}
	switch {
	case err != nil:
		return superblock{}, err
	case found.noJournal:
		return superblock{}, errors.New("the volume's file system has no journal, so a takeover would damage it; add one with tune2fs -j")
	case found.hasErrors:
		return found, repairExt4(ctx, request.Device)
	}
	return found, nil
}

// formatVolume formats a volume that is all zeroes, or that was all zeroes before an interrupted mkfs of this share.
func formatVolume(ctx context.Context, request export.Request, l *ledger, found superblock) (superblock, error) {
	mayFormat := found.blank && l.current().Formatting
	if found.blank && !mayFormat {
		var err error
		if mayFormat, err = request.IsAllZeroes(ctx); err != nil {
			return superblock{}, fmt.Errorf("find out whether the volume is all zeroes: %w", err)
		}
	}
	if !mayFormat {
		return superblock{}, errors.New("the volume holds data, but neither an ext4 nor an xfs file system; only a volume that is all zeroes is formatted")
	}
	f, err := formatOf(request.Share)
	if err != nil {
		return superblock{}, err
	}
	if request.Share.SizeBytes < f.sizeMinBytes {
		return superblock{}, fmt.Errorf("the volume is too small for %s, which needs %s", f.name, units.Bytes(f.sizeMinBytes))
	}
	if err := l.setFormatting(ctx, true); err != nil {
		return superblock{}, err
	}
	// mkfs outlasts ctx, because the share may be being removed, and a later share would refuse a half-made file system.
	// If mkfs takes too long, the release of the volume disconnects the device, which ends it.
	if err := runChild(exec.Command(f.program, append(slices.Clone(f.arguments), request.Device)...)); err != nil {
		return superblock{}, err
	}
	made, err := readSuperblock(request.Device)
	if err == nil && made.format != f {
		err = fmt.Errorf("%s has made no file system on %s", f.program, request.Device)
	}
	return made, err
}

// repairExt4 makes the repairs that are safe, as a boot would. Without them each gateway in turn would meet the same error.
func repairExt4(ctx context.Context, device string) error {
	const corrected = 1 | 2
	err := runChild(exec.CommandContext(ctx, "e2fsck", "-p", device))
	var exit *exec.ExitError
	if err == nil || errors.As(err, &exit) && exit.ExitCode()&^corrected == 0 {
		return nil
	}
	return fmt.Errorf("the volume's file system has errors; remove the share, and repair the volume with e2fsck: %w", err)
}
