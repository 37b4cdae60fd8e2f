package iscsi

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
	"golang.org/x/sys/unix"
)

const (
	lioRoot = configfs.Root + "/target"

	// Initiators identify a disk by these and by its serial, so they must never change. The vendor is LIO's own, because
	// multipath-tools and hypervisors choose their settings by it.
	vendor   = "LIO-ORG"
	product  = "blockrepl"
	revision = "1"

	// LIO reads nothing from a connection while it unmaps or writes zeroes, not even the initiator's pings. These limits
	// keep one such command short.
	unmapBytesMax = 256 << 20
	// The page of block limits that newer kernels send is too short for Linux's initiator. That initiator then discards by
	// WRITE SAME of up to 65535 blocks, and turns discard off after one refusal. So this limit must not be lower.
	writeSameBlocksMax = 1 << 16

	// firstIndex is above the indexes that targetcli gives to its backstores.
	firstIndex = 1 << 21
)

// backstore is the directory of LIO's object for a share's device. It is made first and removed last. Its alias names the
// share's target, so the serial alone leads to all that a share has in configfs.
type backstore string

// backstoreOf returns the backstore for a valid serial. If two shares get the same index, they merely share a directory.
func backstoreOf(serial string) backstore {
	offset, _ := strconv.ParseUint(serial[:7], 16, 32)
	return backstore(fmt.Sprintf("%s/core/iblock_%d/blockrepl_%s", lioRoot, firstIndex+offset, serial))
}

func (b backstore) path(name string) string { return filepath.Join(string(b), name) }

// setting is an attribute, relative to some directory, and its value.
type setting struct{ name, value string }

func apply(dir string, settings ...setting) error {
	for _, s := range settings {
		if err := configfs.Write(filepath.Join(dir, s.name), s.value); err != nil {
			return err
		}
	}
	return nil
}

// create opens the device. LIO reports a write cache only if the device has one, which a volume has not.
func (b backstore) create(device, serial string, blockSize int) error {
	if err := configfs.Make(string(b)); err != nil {
		return err
	}
	err := apply(string(b),
		setting{"control", "udev_path=" + device},
		setting{"udev_path", device}, // only for targetcli's listing
		setting{"enable", "1"},
		setting{"wwn/vpd_unit_serial", serial}, // the WWN is 6001405 and the serial's first 25 digits
		setting{"wwn/vendor_id", vendor},
		setting{"wwn/product_id", product},
		setting{"wwn/revision", revision},
		setting{"attrib/emulate_write_cache", "0"},
		setting{"attrib/emulate_tpu", "1"},  // UNMAP
		setting{"attrib/emulate_tpws", "1"}, // WRITE SAME that unmaps
		setting{"attrib/emulate_caw", "1"},  // COMPARE AND WRITE
		setting{"attrib/emulate_3pc", "1"},  // EXTENDED COPY
		setting{"attrib/emulate_pr", "1"},
		setting{"attrib/force_pr_aptpl", "1"},    // keeps the reservations even if the initiator does not ask for that
		setting{"attrib/unmap_zeroes_data", "0"}, // the default differs between kernels, and so between gateways
		setting{"attrib/is_nonrot", "1"})
	if err != nil {
		return fmt.Errorf("export %s: %w", device, err)
	}
	return b.setBlockSize(blockSize)
}

// setBlockSize also converts the limits that LIO has taken from the device, which still count the device's blocks.
func (b backstore) setBlockSize(blockSize int) error {
	deviceBlockSize, err := b.number("attrib/hw_block_size")
	if err != nil {
		return err
	}
	if deviceBlockSize > blockSize {
		return fmt.Errorf("the device has blocks of %d bytes, which is more than the share's %d", deviceBlockSize, blockSize)
	}
	settings := []setting{
		{"attrib/block_size", strconv.Itoa(blockSize)},
		{"attrib/max_write_same_len", strconv.Itoa(writeSameBlocksMax)},
	}
	for _, name := range []string{"attrib/optimal_sectors", "attrib/unmap_granularity", "attrib/max_unmap_lba_count"} {
		deviceBlocks, err := b.number(name)
		if err != nil {
			return err
		}
		blocks := min(deviceBlocks/(blockSize/deviceBlockSize), unmapBytesMax/blockSize)
		settings = append(settings, setting{name, strconv.Itoa(max(blocks, 1))})
	}
	return apply(string(b), settings...)
}

func (b backstore) number(name string) (int, error) {
	text, err := configfs.Read(b.path(name))
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(text)
}

// restore hands saved reservations to LIO, which accepts them only before the backstore has a LUN. Each takes effect when
// its initiator is admitted.
func (b backstore) restore(saved reservations, t target) error {
	for _, r := range saved {
		if err := configfs.Write(b.path("pr/res_aptpl_metadata"), r.options(t)); err != nil {
			return err
		}
	}
	return nil
}

// reservations returns the reservations that LIO enforces now.
func (b backstore) reservations() (view, error) {
	var texts []string
	for _, name := range []string{"res_pr_registered_i_pts", "res_holder", "res_pr_type", "res_aptpl_active"} {
		text, err := configfs.Read(b.path("pr/" + name))
		if err != nil {
			return view{}, err
		}
		texts = append(texts, text)
	}
	return parseView(texts[0], texts[1], texts[2], texts[3], os.Getpagesize()), nil
}

// setOwner notes the target's name. It must precede the making of the target.
func (b backstore) setOwner(t target) error {
	return configfs.Write(b.path("alias"), string(t))
}

// owner returns the target that was made for the backstore, or "".
func (b backstore) owner() (target, error) {
	name, err := configfs.Read(b.path("alias"))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err == nil && name != "" && !namePattern.MatchString(name) {
		return "", fmt.Errorf("another program has changed %s to %q", b.path("alias"), name)
	}
	return target(name), err
}

func (b backstore) remove() error {
	if err := configfs.Remove(string(b)); err != nil {
		return err
	}
	err := configfs.Remove(filepath.Dir(string(b)))
	if errors.Is(err, unix.ENOTEMPTY) {
		return nil
	}
	return err
}
