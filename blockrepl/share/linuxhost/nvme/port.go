package nvme

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"net/netip"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/portal"
	"github.com/blockrepl/blockrepl/blockrepl/share/notice"
)

const (
	// tcpPort is the well-known port of NVMe/TCP.
	tcpPort = 4420
	// Port ids are taken from [portIDMin, portIDMin+portIDs), because people and other programs count from 0 or 1.
	portIDMin = 0x8000
	portIDs   = 0x7000
)

func portPath(id int) string { return filepath.Join(portsDir, strconv.Itoa(id)) }

// portID returns the id that a share tries at an attempt. The first is the same on every gateway, as discovery shows it.
func portID(serial string, attempt int) int {
	return portIDMin + (int(crc32.ChecksumIEEE([]byte(serial))%portIDs)+attempt)%portIDs
}

// makePort makes a port under an id that is free. It does not listen until it is linked to the subsystem.
func (t *target) makePort() error {
	address := t.started.Address.Addr()
	family := "ipv4"
	if address.Is6() {
		family = "ipv6"
	}
	for attempt := range portIDs {
		id := portID(t.started.Serial, attempt)
		err := t.makeListed(portPath(id), func(made *inventory) {
			made.Port = id
			made.Address = address
		})
		if errors.Is(err, fs.ErrExist) {
			continue
		}
		if err != nil {
			return err
		}
		return t.kind.writeAll(portPath(id), []attribute{
			{path: "addr_traddr", value: address.String()},
			{path: "addr_trsvcid", value: strconv.Itoa(tcpPort)},
			{path: "addr_adrfam", value: family},
			{path: "addr_trtype", value: "tcp"},
		})
	}
	return errors.New("nvmet has no free port id")
}

// portLink returns the path of the link that makes the port listen.
func (made inventory) portLink() string {
	return filepath.Join(portPath(made.Port), "subsystems", made.Subsystem)
}

// ownsPort reports whether the inventory's port exists, and no other program has made its own under the same id.
func (made inventory) ownsPort() (bool, error) {
	if made.Port == 0 {
		return false, nil
	}
	address, err := configfs.Read(filepath.Join(portPath(made.Port), "addr_traddr"))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil && (address == "" || address == made.Address.String()), err
}

func (k *kind) removePort(made inventory, serial string) error {
	if owns, err := made.ownsPort(); !owns {
		return err
	}
	err := k.remove(portPath(made.Port))
	if isInUse(err) {
		notice.About(k.log, serial).Warn("another program uses the share's NVMe port, which therefore stays", "port", portPath(made.Port))
		return nil
	}
	return err
}

// checkPortIsFree returns an error if something listens where the share would, which usually is an NVMe target at all of
// this host's addresses. That target would answer the share's hosts with "do not retry" as soon as the address appears.
func checkPortIsFree(address netip.Addr) error {
	err := portal.TryBind(listenAddress(address))
	if errors.Is(err, unix.EADDRINUSE) {
		return fmt.Errorf("another program or NVMe target listens at %s, or at port %d of all addresses; give it an address of its own", listenAddress(address), tcpPort)
	}
	if err != nil {
		return fmt.Errorf("find out whether %s is free: %w", listenAddress(address), err)
	}
	return nil
}
