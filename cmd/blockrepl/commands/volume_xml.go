package commands

import (
	"context"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip volume xml: it only reads the volume; TestXMLOfAVolume types it
	register("volume", 35, volumeXMLCommand)
}

const (
	// vmReconnectDelay is how long a VM's requests wait for its server. A device of `blockrepl attach` waits as long.
	vmReconnectDelay = 24 * time.Hour

	// A disk that libvirt does not know needs a PCI slot that libvirt does not assign. libvirt fills the slots from the
	// bottom, and QEMU's q35 has its own devices from 0x1a on.
	firstFreeSlot, lastFreeSlot = 0x10, 0x19
)

var (
	devicePattern = regexp.MustCompile(`^[vs]d[a-z]{1,2}$`)
	// socketPattern admits only the characters that mean nothing special in XML or in QEMU's options.
	socketPattern = regexp.MustCompile(`^/[\w/.@+-]+$`)
)

func volumeXMLCommand() *cli.Command {
	return &cli.Command{
		Name:      "xml",
		Usage:     "print a volume as the disk of a libvirt VM",
		UsageText: "blockrepl volume xml VOLUME [--device DEVICE] [--readonly] [--socket PATH] [--qemu-args]",
		Description: `Prints the <disk> element for "virsh attach-device" or "virsh edit". The disk passes trims on,
and its requests wait for up to a day while the server on the VM's host is down.

The element needs libvirt 9.2. Earlier versions drop its <reconnect> line without a word, so that
a crash of the server gives the guest I/O errors. For those, add --qemu-args, and put the element
into <domain> with "virsh edit". libvirt then starts the disk, but does not know it.

EXAMPLES:
   blockrepl volume xml vm1-root
   blockrepl volume xml vm1-data --device vdb | virsh attach-device vm1 /dev/stdin --persistent
   blockrepl volume xml tools --device vdc --readonly

EXIT STATUS:
   0 printed   1 an error, or no such volume   2 wrong usage   6 the server does not answer`,
		Flags: adminFlags(
			&cli.StringFlag{Name: "device", Value: "vda", Usage: "the `DEVICE` in the VM: vda, vdb and so on for virtio, or sda and so on for SCSI"},
			&cli.BoolFlag{Name: "readonly", Usage: "the VM only reads the volume, so other VMs may have it too"},
			&cli.StringFlag{Name: "socket", Value: "/run/blockrepl/nbd.sock", Usage: "the `PATH` of the NBD socket on the VM's hosts"},
			&cli.BoolFlag{Name: "qemu-args", Usage: "print a <qemu:commandline> element, for libvirt before 9.2"},
		),
		Action: queryAction(oneVolume, volumeXML),
	}
}

// vmDisk is a volume as the disk of a VM, and the output of `volume xml`.
type vmDisk struct {
	Volume   string `json:"volume"`
	Device   string `json:"device"`
	Socket   string `json:"socket"`
	ReadOnly bool   `json:"readonly"`
	XML      string `json:"xml"`
}

func volumeXML(ctx context.Context, c *cli.Context, a *client.Client) error {
	d := vmDisk{Device: c.String("device"), Socket: c.String("socket"), ReadOnly: c.Bool("readonly")}
	if err := d.check(c.Bool("qemu-args")); err != nil {
		return err
	}
	v, err := a.GetVolume(ctx, c.Args().First())
	if err != nil {
		return err
	}
	d.Volume = v.Name
	d.XML = d.diskElement()
	if c.Bool("qemu-args") {
		d.XML = d.commandLineElement()
	}
	return output(c, d, func(w io.Writer) { fmt.Fprint(w, d.XML) })
}

func (d *vmDisk) check(asQEMUArgs bool) error {
	switch {
	case !devicePattern.MatchString(d.Device):
		return term.Usagef("volume xml: --device %q: want a device such as vdb or sdb", d.Device)
	case !socketPattern.MatchString(d.Socket):
		return term.Usagef("volume xml: --socket %q: want an absolute path of letters, digits and the characters /._@+-", d.Socket)
	case asQEMUArgs && (d.bus() != "virtio" || len(d.Device) > len("vda") || d.slot() > lastFreeSlot):
		return term.Usagef("volume xml: --device %s: with --qemu-args, want one of vda to vd%c", d.Device, 'a'+lastFreeSlot-firstFreeSlot)
	}
	return nil
}

func (d *vmDisk) bus() string {
	if strings.HasPrefix(d.Device, "sd") {
		return "scsi"
	}
	return "virtio"
}

// slot returns the PCI slot for a device of three letters.
func (d *vmDisk) slot() int { return firstFreeSlot + int(d.Device[2]-'a') }

// export returns the export name. It repeats that the disk is read-only, because NBD does not tell the server.
func (d *vmDisk) export() string {
	return client.ExportName{Volume: d.Volume, ReadOnly: d.ReadOnly}.String()
}

func (d *vmDisk) diskElement() string {
	readOnly := ""
	if d.ReadOnly {
		readOnly = "  <readonly/>\n"
	}
	return fmt.Sprintf(`<disk type='network' device='disk'>
  <driver name='qemu' type='raw' discard='unmap'/>
  <source protocol='nbd' name='%s'>
    <host transport='unix' socket='%s'/>
    <reconnect delay='%.0f'/>
  </source>
  <target dev='%s' bus='%s'/>
%s</disk>
`, d.export(), d.Socket, vmReconnectDelay.Seconds(), d.Device, d.bus(), readOnly)
}

func (d *vmDisk) commandLineElement() string {
	blockdev := []string{"driver=nbd", "node-name=" + d.Device, "server.type=unix", "server.path=" + d.Socket, "export=" + d.export(),
		"discard=unmap", fmt.Sprintf("reconnect-delay=%.0f", vmReconnectDelay.Seconds())}
	if d.ReadOnly {
		blockdev = append(blockdev, "read-only=on")
	}
	return fmt.Sprintf(`<qemu:commandline xmlns:qemu='http://libvirt.org/schemas/domain/qemu/1.0'>
  <qemu:arg value='-blockdev'/>
  <qemu:arg value='%s'/>
  <qemu:arg value='-device'/>
  <qemu:arg value='virtio-blk-pci,drive=%s,addr=%#x'/>
</qemu:commandline>
`, strings.Join(blockdev, ","), d.Device, d.slot())
}
