package nvme

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
	"github.com/blockrepl/blockrepl/blockrepl/share/notice"
)

// subsystemsDir and portsDir are variables only for tests.
var (
	subsystemsDir = configfs.Root + "/nvmet/subsystems"
	portsDir      = configfs.Root + "/nvmet/ports"
)

const (
	// model and firmware never change, because hosts build the names of their devices from what a subsystem says.
	model    = "blockrepl"
	firmware = "1"
	// firstControllerMax bounds the first controller id. Ids end at 65519, so over 5,000 controllers always have room.
	firstControllerMax = 60000
)

func subsystemPath(name string) string    { return filepath.Join(subsystemsDir, name) }
func namespacePath(name string) string    { return filepath.Join(subsystemsDir, name, "namespaces/1") }
func allowedHostsPath(name string) string { return filepath.Join(subsystemsDir, name, "allowed_hosts") }

// attribute is a value for nvmet, by its path below the subsystem.
type attribute struct {
	path       string
	value      string
	isOptional bool // older kernels lack it
}

// serialNumber returns the part of a share's serial that fits NVMe's serial number.
func serialNumber(serial string) string { return serial[:min(len(serial), 20)] }

// identity returns what a host remembers of a share. nvmet's defaults are random, or name the kernel's version, and a
// host that finds another namespace after reconnecting removes its device.
func identity(serial string) (subsystem, namespace []attribute) {
	uuid := serial[:8] + "-" + serial[8:12] + "-" + serial[12:16] + "-" + serial[16:20] + "-" + serial[20:]
	subsystem = []attribute{
		{path: "attr_serial", value: serialNumber(serial)},
		{path: "attr_model", value: model},
		{path: "attr_firmware", value: firmware, isOptional: true}, // Linux 6.1 always reports its own version
	}
	namespace = []attribute{{path: "device_uuid", value: uuid}, {path: "device_nguid", value: uuid}}
	return subsystem, namespace
}

// makeSubsystem makes the share's subsystem with its namespace. It allows no host yet.
func (t *target) makeSubsystem(device string) error {
	name := t.started.Target
	err := t.makeListed(subsystemPath(name), func(made *inventory) { made.Subsystem = name })
	if errors.Is(err, fs.ErrExist) {
		return foreignSubsystem(name)
	}
	if err != nil {
		return err
	}
	subsystem, namespace := identity(t.started.Serial)
	// A host refuses a new path whose controller has the id of another path, even if that one still leads to the previous
	// gateway. Gateways have no numbers from which to derive ranges, so each export begins at a random id.
	firstController := attribute{path: "attr_cntlid_min", value: strconv.Itoa(1 + rand.IntN(firstControllerMax))}
	subsystem = append(subsystem, firstController, attribute{path: "attr_allow_any_host", value: "0"})
	if err := t.kind.writeAll(subsystemPath(name), subsystem); err != nil {
		return err
	}
	if err := t.kind.mkdir(namespacePath(name)); err != nil {
		return err
	}
	return t.kind.writeAll(namespacePath(name), append(namespace,
		attribute{path: "resv_enable", value: "0", isOptional: true},
		attribute{path: "device_path", value: device},
		attribute{path: "enable", value: "1"},
	))
}

func foreignSubsystem(name string) error {
	return fmt.Errorf("nvmet already has a subsystem %s, which another program has made or changed", name)
}

// removeSubsystem waits until the device has answered the requests that are under way.
func (k *kind) removeSubsystem(name, serial string) error {
	hosts, err := configfs.List(allowedHostsPath(name))
	if err != nil {
		return err
	}
	// The serial number is set first, so only an empty subsystem of ours can have another one.
	namespaces, err := configfs.List(filepath.Dir(namespacePath(name)))
	if err != nil {
		return err
	}
	number, err := configfs.Read(filepath.Join(subsystemPath(name), "attr_serial"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if number != serialNumber(serial) && len(hosts)+len(namespaces) > 0 {
		notice.About(k.log, serial).Warn("another program has replaced the share's NVMe subsystem, which therefore stays", "subsystem", name)
		return nil
	}
	// Removing the namespace also disables it. Writing 0 to "enable" would hold a lock of all subsystems while it waits.
	paths := []string{namespacePath(name)}
	for _, host := range hosts {
		paths = append(paths, filepath.Join(allowedHostsPath(name), host))
	}
	if err := k.remove(paths...); err != nil {
		return err
	}
	err = k.remove(subsystemPath(name))
	if isInUse(err) {
		notice.About(k.log, serial).Warn("another program has added a namespace or a port to the share's NVMe subsystem, which therefore stays", "subsystem", name)
		return nil
	}
	return err
}

func blockSize(share gateway.Share) int { return cmp.Or(share.BlockSize, 512) }

// checkBlockSize refuses a device whose block size is not the share's. nvmet has no setting for it, and hosts would
// find their partitions and file systems at other blocks than before.
func checkBlockSize(device string, share gateway.Share) error {
	file, err := os.Open(device)
	if err != nil {
		return err
	}
	defer file.Close()
	size, err := unix.IoctlGetUint32(int(file.Fd()), unix.BLKSSZGET)
	if err != nil {
		return fmt.Errorf("read the block size of %s: %w", device, err)
	}
	if int(size) != blockSize(share) {
		return fmt.Errorf("%s has blocks of %d bytes, but the share needs %d", device, size, blockSize(share))
	}
	return nil
}
