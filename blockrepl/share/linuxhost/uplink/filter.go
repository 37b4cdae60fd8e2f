package uplink

import (
	"encoding/binary"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// filter is a filter of tc at the ingress of an interface. The netlink library cannot add one with classic BPF.
type filter struct {
	link     int // the index of the interface
	priority uint16
	handle   uint32

	// Only add needs the following.
	class  uint32
	match  match
	action netlink.Action
}

func (f filter) request(kind, flags int) *nl.NetlinkRequest {
	request := nl.NewNetlinkRequest(kind, flags)
	request.AddData(&nl.TcMsg{
		Ifindex: int32(f.link), Parent: netlink.HANDLE_MIN_INGRESS, Handle: f.handle,
		Info: netlink.MakeHandle(f.priority, nl.Swap16(unix.ETH_P_ALL)),
	})
	request.AddData(nl.NewRtAttr(nl.TCA_KIND, nl.ZeroTerminated("bpf")))
	return request
}

// add adds the filter, or replaces the one with its priority and handle.
func (f filter) add() error {
	const skipHardware = 1 // TCA_CLS_FLAGS_SKIP_HW
	program := f.match.program()
	code, err := binary.Append(nil, binary.NativeEndian, program)
	if err != nil {
		return err
	}
	options := nl.NewRtAttr(nl.TCA_OPTIONS, nil)
	options.AddRtAttr(nl.TCA_BPF_OPS_LEN, nl.Uint16Attr(uint16(len(program))))
	options.AddRtAttr(nl.TCA_BPF_OPS, code)
	options.AddRtAttr(nl.TCA_BPF_FLAGS_GEN, nl.Uint32Attr(skipHardware))
	if f.class != 0 {
		options.AddRtAttr(nl.TCA_BPF_CLASSID, nl.Uint32Attr(f.class))
	}
	if err := netlink.EncodeActions(options.AddRtAttr(nl.TCA_BPF_ACT, nil), []netlink.Action{f.action}); err != nil {
		return err
	}
	request := f.request(unix.RTM_NEWTFILTER, unix.NLM_F_CREATE|unix.NLM_F_ACK)
	request.AddData(options)
	_, err = request.Execute(unix.NETLINK_ROUTE, 0)
	return err
}

// isMissing is cheaper than a list, which holds the filters of all shares.
func (f filter) isMissing() bool {
	_, err := f.request(unix.RTM_GETTFILTER, 0).Execute(unix.NETLINK_ROUTE, unix.RTM_NEWTFILTER)
	return err != nil
}

func (f filter) remove() error {
	_, err := f.request(unix.RTM_DELTFILTER, unix.NLM_F_ACK).Execute(unix.NETLINK_ROUTE, 0)
	return err
}

// sendThrough takes a frame away, and has an interface send it.
func sendThrough(link int) netlink.Action { return netlink.NewMirredAction(link) }

// copyThrough has an interface send a copy. The frame goes on to the next filter.
func copyThrough(link int) netlink.Action {
	action := netlink.NewMirredAction(link)
	action.MirredAction = netlink.TCA_EGRESS_MIRROR
	action.Action = netlink.TC_ACT_UNSPEC
	return action
}

// receiveAt takes a frame away, and has it arrive at an interface.
func receiveAt(link int) netlink.Action {
	action := netlink.NewMirredAction(link)
	action.MirredAction = netlink.TCA_INGRESS_REDIR
	return action
}

// clsact is the qdisc that holds an interface's filters. It queues nothing.
func clsact(link int) netlink.Qdisc {
	return &netlink.Clsact{QdiscAttrs: netlink.QdiscAttrs{LinkIndex: link, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT}}
}
