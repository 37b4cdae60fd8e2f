package nfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// A gateway of 0.6.0 connected a share's namespace to the host's interface, by interfaces and filters of tc. If that
// gateway was killed, they remain, and the filters would swallow the packets for the share's address. It also
// changed settings of the volume's device.

// The classes by which those filters are known. Half of a filter's handle is the index of the interface that it feeds.
const (
	classOnFoundQdisc = 0xb10c_0001
	classOnAddedQdisc = 0xb10c_0002 // the qdisc goes with the last filter
)

// filtersMutex keeps two withdrawals from removing the same filter.
var filtersMutex sync.Mutex

// removeUplink does nothing unless the share's directory names the host's interface.
func removeUplink(dir shareDir) error {
	text, err := os.Readlink(dir.parent())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	parent, err := strconv.Atoi(text)
	if err != nil {
		return fmt.Errorf("read %s: %w", dir.parent(), err)
	}
	if err := errors.Join(removeLinks(dir), removeFilters(parent)); err != nil {
		return fmt.Errorf("disconnect the share's namespace from the host's interface: %w", err)
	}
	return removeFile(dir.parent())
}

func removeLinks(dir shareDir) error {
	var mounted unix.Statfs_t
	if unix.Statfs(dir.namespace(), &mounted) != nil || mounted.Type != unix.NSFS_MAGIC {
		return nil
	}
	return inNamespace(dir, func() error {
		links, err := netlink.LinkList()
		for _, link := range links {
			if link.Attrs().Index != loopback.Index {
				err = errors.Join(err, netlink.LinkDel(link))
			}
		}
		return err
	})
}

// removeFilters removes the filters whose interface is gone.
func removeFilters(parent int) error {
	filtersMutex.Lock()
	defer filtersMutex.Unlock()
	link := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: parent}}
	filters, err := netlink.FilterList(link, netlink.HANDLE_MIN_INGRESS)
	egress, egressErr := netlink.FilterList(link, netlink.HANDLE_MIN_EGRESS)
	if err := errors.Join(err, egressErr); err != nil {
		return err
	}
	left := len(filters) + len(egress)
	ownsQdisc := false
	for _, listed := range filters {
		f, ok := listed.(*netlink.BpfFilter)
		if !ok || f.ClassId != classOnFoundQdisc && f.ClassId != classOnAddedQdisc {
			continue
		}
		if _, err := netlink.LinkByIndex(int(f.Handle / 2)); !errors.As(err, new(netlink.LinkNotFoundError)) {
			continue
		}
		if err := netlink.FilterDel(&netlink.GenericFilter{FilterAttrs: f.FilterAttrs, FilterType: f.Type()}); err != nil {
			return err
		}
		left--
		ownsQdisc = ownsQdisc || f.ClassId == classOnAddedQdisc
	}
	if !ownsQdisc || left > 0 {
		return nil
	}
	return netlink.QdiscDel(&netlink.Clsact{QdiscAttrs: netlink.QdiscAttrs{LinkIndex: parent, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT}})
}

// restoreDevice must precede the unmounting of the volume, because another share may get the device after that.
func restoreDevice(dir shareDir) error {
	for _, setting := range []string{"strict_limit", "min_ratio", "max_ratio"} {
		note, _ := os.Readlink(dir.was(setting)) // it exists only if the setting was changed
		if path, was, ok := strings.Cut(note, "="); ok {
			_ = writeValue(path, was) // the device may be gone, which must not keep the share from leaving
		}
		if err := removeFile(dir.was(setting)); err != nil {
			return err
		}
	}
	return nil
}
