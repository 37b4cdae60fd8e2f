package uplink

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// The filters on a parent describe themselves, so that a later process can remove them. The handle is twice the index of the
// uplink's host end, plus 0 or 1. The class, which these filters need for nothing else, is one of the following.
const (
	classOnFoundQdisc = 0xb10c_0001
	classOnAddedQdisc = 0xb10c_0002 // the qdisc goes with the last filter
)

// usualPriority is one that other programs are unlikely to ask for. Filters of two kinds cannot have the same priority.
const usualPriority = 109

// parentsMutex is held while the filters of any parent change, so that one share does not remove the qdisc under another.
var parentsMutex sync.Mutex

// tap adds an uplink's filters to its parent, or puts them back.
func tap(parent, hostEnd int, ip netip.Addr) ([]filter, error) {
	parentsMutex.Lock()
	defer parentsMutex.Unlock()
	if err := sweepLocked(parent); err != nil { // a leftover for the same address could take the packets
		return nil, err
	}
	ours, foreign, err := listFilters(parent, netlink.HANDLE_MIN_INGRESS)
	if err != nil {
		return nil, err
	}
	err = netlink.QdiscAdd(clsact(parent))
	if err != nil && !errors.Is(err, unix.EEXIST) { // the older qdisc "ingress" serves as well
		return nil, fmt.Errorf("add the qdisc clsact: %w", err)
	}
	added := err == nil
	class := uint32(classOnFoundQdisc)
	if added || isQdiscOurs(ours) {
		class = classOnAddedQdisc
	}
	priority := choosePriority(foreign)
	filters := []filter{
		{link: parent, priority: priority, handle: 2*uint32(hostEnd) + 1, class: class, match: neighborMessages(ip), action: copyThrough(hostEnd)},
		{link: parent, priority: priority, handle: 2 * uint32(hostEnd), class: class, match: packetsFor(ip), action: sendThrough(hostEnd)},
	}
	for _, f := range filters {
		if err := f.add(); err != nil {
			if added {
				err = errors.Join(err, removeEmptyQdisc(parent))
			}
			return nil, fmt.Errorf("add a filter of tc: %w", err)
		}
	}
	return filters, nil
}

// choosePriority returns a priority that is not taken. If possible it comes before all that are, because a filter that
// accepts a packet hides it from the later ones.
func choosePriority(taken []uint16) uint16 {
	priority := uint16(usualPriority)
	if len(taken) > 0 {
		priority = max(1, min(priority, slices.Min(taken)-1))
	}
	for slices.Contains(taken, priority) {
		priority++
	}
	return priority
}

// Sweep removes from the interface with the index parent what uplinks have left there whose veth pair is gone, also those of
// an earlier process. It removes nothing else.
func Sweep(parent int) error {
	parentsMutex.Lock()
	defer parentsMutex.Unlock()
	return sweepLocked(parent)
}

func sweepLocked(parent int) error {
	ours, _, err := listFilters(parent, netlink.HANDLE_MIN_INGRESS)
	if err != nil {
		return err
	}
	for _, f := range ours {
		_, err := netlink.LinkByIndex(int(f.handle / 2))
		if errors.As(err, new(netlink.LinkNotFoundError)) {
			err = f.remove()
		}
		if err != nil && !f.isMissing() {
			return fmt.Errorf("remove a filter of tc: %w", err)
		}
	}
	if !isQdiscOurs(ours) {
		return nil
	}
	return removeEmptyQdisc(parent)
}

func isQdiscOurs(ours []filter) bool {
	return slices.ContainsFunc(ours, func(f filter) bool { return f.class == classOnAddedQdisc })
}

func removeEmptyQdisc(parent int) error {
	for _, direction := range []uint32{netlink.HANDLE_MIN_INGRESS, netlink.HANDLE_MIN_EGRESS} {
		if ours, foreign, err := listFilters(parent, direction); err != nil || len(ours)+len(foreign) > 0 {
			return err
		}
	}
	if err := netlink.QdiscDel(clsact(parent)); err != nil {
		return fmt.Errorf("remove the qdisc clsact: %w", err)
	}
	return nil
}

// listFilters returns the filters of uplinks, and the priorities of all others. Both are empty if the interface is gone.
func listFilters(parent int, direction uint32) (ours []filter, foreign []uint16, err error) {
	all, err := netlink.FilterList(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: parent}}, direction)
	if err != nil {
		return nil, nil, fmt.Errorf("list the filters of tc: %w", err)
	}
	for _, listed := range all {
		f, ok := listed.(*netlink.BpfFilter)
		if ok && (f.ClassId == classOnFoundQdisc || f.ClassId == classOnAddedQdisc) {
			ours = append(ours, filter{link: parent, priority: f.Priority, handle: f.Handle, class: f.ClassId})
		} else {
			foreign = append(foreign, listed.Attrs().Priority)
		}
	}
	return ours, foreign, nil
}
