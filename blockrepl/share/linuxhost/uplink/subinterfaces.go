package uplink

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// A subinterface is an ipvlan or a macvlan on one of the host's interfaces. Linux lists it only in its own namespace.

// lastScan lets all shares use one scan.
var lastScan struct {
	sync.Mutex // held during a scan
	began      time.Time
	found      []netlink.Link
	err        error
}

// subinterfaces returns the result of a scan that has begun after since. The caller must not change the list.
func subinterfaces(since time.Time) ([]netlink.Link, error) {
	lastScan.Lock()
	defer lastScan.Unlock()
	if !lastScan.began.After(since) {
		lastScan.began = time.Now()
		lastScan.found, lastScan.err = scan()
	}
	return lastScan.found, lastScan.err
}

// noID is the id of a namespace that has none. In a request it also stands for the host's namespace, or for any free id.
const noID = -1

func scan() ([]netlink.Link, error) {
	hostID, ids, err := namespaceIDs()
	if err != nil {
		return nil, fmt.Errorf("list the network namespaces: %w", err)
	}
	found, err := subinterfacesIn(noID, noID)
	for _, id := range ids {
		more, failure := subinterfacesIn(id, hostID)
		if !errors.Is(failure, unix.EINVAL) && !errors.Is(failure, unix.EACCES) { // gone, or outside the gateway's container
			err = errors.Join(err, failure)
		}
		found = append(found, more...)
	}
	if err != nil {
		return nil, fmt.Errorf("list the ipvlans and macvlans: %w", err)
	}
	return found, nil
}

// namespaceIDs returns the ids by which the host knows its own namespace, and the others. A namespace has an id if the host
// has moved an interface there. Container networks that make their interfaces in place mount the namespace.
func namespaceIDs() (hostID int, others []int, err error) {
	if hostID, err = identify("/proc/thread-self/ns/net"); err != nil {
		return 0, nil, err
	}
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return 0, nil, err
	}
	for line := range strings.Lines(string(mounts)) {
		const rootField, pathField = 3, 4
		if fields := strings.Fields(line); len(fields) > pathField && strings.HasPrefix(fields[rootField], "net:[") {
			_, _ = identify(strings.ReplaceAll(fields[pathField], `\040`, " ")) // the mount may be gone, or hidden
		}
	}
	request := nl.NewNetlinkRequest(unix.RTM_GETNSID, unix.NLM_F_DUMP)
	header := nl.NewRtGenMsg()
	request.AddData(header)
	messages, err := dump(request, unix.RTM_NEWNSID)
	for _, message := range messages {
		attributes, err := nl.ParseRouteAttr(message[header.Len():])
		if err != nil {
			return 0, nil, err
		}
		for _, a := range attributes {
			if a.Attr.Type == unix.NETNSA_NSID {
				others = append(others, int(binary.NativeEndian.Uint32(a.Value)))
			}
		}
	}
	return hostID, slices.DeleteFunc(others, func(id int) bool { return id == hostID }), err
}

// identify returns the id of the namespace at path, and first gives it one if necessary.
func identify(path string) (int, error) {
	namespace, err := netns.GetFromPath(path)
	if err != nil {
		return 0, err
	}
	defer namespace.Close()
	if err := netlink.SetNetNsIdByFd(int(namespace), noID); err != nil && !errors.Is(err, unix.EEXIST) {
		return 0, err
	}
	return netlink.GetNetNsIdByFd(int(namespace))
}

// subinterfacesIn returns the ipvlans and macvlans in the namespace id whose parents are in the namespace parentID.
func subinterfacesIn(id, parentID int) (found []netlink.Link, err error) {
	request := nl.NewNetlinkRequest(unix.RTM_GETLINK, unix.NLM_F_DUMP)
	request.AddData(nl.NewIfInfomsg(unix.AF_UNSPEC))
	if id != noID {
		request.AddData(nl.NewRtAttr(unix.IFLA_TARGET_NETNSID, nl.Uint32Attr(uint32(id))))
	}
	messages, err := dump(request, unix.RTM_NEWLINK)
	for _, message := range messages {
		link, err := netlink.LinkDeserialize(nil, message)
		if err != nil {
			return nil, err
		}
		if link.Attrs().NetNsID != parentID {
			continue
		}
		switch link := link.(type) {
		case *netlink.IPVlan, *netlink.Macvlan:
			found = append(found, link)
		case *netlink.IPVtap:
			found = append(found, &link.IPVlan)
		case *netlink.Macvtap:
			found = append(found, &link.Macvlan)
		}
	}
	return found, err
}

// dump repeats a list that has changed meanwhile. It accepts the last attempt, because a takeover of many shares may
// interrupt every one.
func dump(request *nl.NetlinkRequest, answer uint16) (messages [][]byte, err error) {
	const attempts = 4
	for range attempts {
		if messages, err = request.Execute(unix.NETLINK_ROUTE, answer); !errors.Is(err, nl.ErrDumpInterrupted) {
			return messages, err
		}
	}
	return messages, nil
}
