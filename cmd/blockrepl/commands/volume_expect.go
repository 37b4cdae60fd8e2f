package commands

import (
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip volume expect: a fleet's servers see no processes; TestOnlyAnAnnouncedSuccessorIsAdmitted types it
	register("volume", 165, volumeExpectCommand)
}

// domainBytesMax bounds the definition of a VM.
const domainBytesMax = 16 << 20

func volumeExpectCommand() *cli.Command {
	return &cli.Command{
		Name:      "expect",
		Usage:     "announce that a VM migrates to this host",
		UsageText: "blockrepl volume expect VOLUME|--libvirt [--if-free] [--dry-run] [--admin ADDR]",
		Description: `A QEMU is refused while another client holds its volume. Type this command on the target's host
just before a live migration. The next QEMU that opens the volume at this server's unix socket
within a minute is admitted, and its first write shuts the source out.

Before a saved VM is restored, add --if-free. That announces only a volume which no client uses.
The VM then keeps other clients out, even before its first write.

Under libvirt, the package's hook /etc/libvirt/hooks/qemu.d/blockrepl types the command for you.
With --libvirt, it refuses to migrate a VM with qcow2 or QEMU's LUKS on a volume of this server,
because that VM could not write afterwards. Any other failure then has the status 1.

EXAMPLES:
   blockrepl volume expect vol0
   virsh -c qemu+ssh://host-a/system dumpxml vm1 | blockrepl volume expect --libvirt

EXIT STATUS:
   0 done   1 an error   2 wrong usage   3 refused   6 the server does not answer`,
		Flags: adminFlags(
			&cli.BoolFlag{Name: "libvirt", Usage: "announce the writable NBD disks of the VM whose XML is on standard input"},
			&cli.BoolFlag{Name: "if-free", Usage: "announce a restored VM, which must not succeed another client"},
			dryRunFlag()),
		Action: queryAction(optionalVolume, volumeExpect),
	}
}

func volumeExpect(ctx context.Context, c *cli.Context, a *client.Client) (err error) {
	if c.Bool("libvirt") == c.Args().Present() {
		return term.Usagef("volume expect: want either VOLUME or --libvirt")
	}
	disks := []socketDisk{{ExpectRequest: client.ExpectRequest{Volume: c.Args().First()}, isRaw: true}}
	if c.Bool("libvirt") {
		if disks, err = writableDisks(io.LimitReader(c.App.Reader, domainBytesMax)); err != nil {
			return fmt.Errorf("volume expect: read the VM's XML: %w", err)
		}
	}
	if !c.Bool("if-free") {
		if err := refuseFormats(ctx, a, disks); err != nil {
			return err
		}
	}
	reports := []client.ExpectReport{}
	for _, d := range disks { // a disk of another NBD server must not keep the others from being announced
		d.DryRun = c.Bool("dry-run")
		if r, failed := d.announce(ctx, a, c.Bool("if-free")); failed != nil {
			err = errors.Join(err, failed)
		} else {
			reports = append(reports, r)
		}
	}
	if err != nil && c.Bool("libvirt") {
		return &term.Failure{Code: term.ExitError, Err: err}
	}
	if err != nil {
		return err
	}
	return output(c, reports, func(w io.Writer) {
		for _, r := range reports {
			fmt.Fprintf(w, would(c, "server %s expects the next writer of %s for %.0f s\n", "server %s would expect the next writer of %s for %.0f s\n"), r.Server, r.Volume, r.Seconds)
		}
	})
}

// socketDisk is a disk of a VM at an NBD socket.
type socketDisk struct {
	client.ExpectRequest
	isRaw bool
}

// announce makes the server expect the disk's VM. With ifFree it refuses a volume in use, so that the server refuses the VM.
func (d socketDisk) announce(ctx context.Context, a *client.Client, ifFree bool) (client.ExpectReport, error) {
	if !ifFree {
		d.DryRun = d.DryRun || !d.isRaw // a disk with an image format is never announced, because it cannot migrate
		return a.Expect(ctx, d.ExpectRequest)
	}
	users, err := a.Release(ctx, d.Volume, client.ReleaseRequest{Disconnect: true, DryRun: true})
	switch {
	case err != nil:
		return client.ExpectReport{}, err
	case len(users.Clients) > 0:
		return client.ExpectReport{}, &term.Failure{Code: term.ExitRefused,
			Err: fmt.Errorf("volume %s is in use by %s", d.Volume, strings.Join(users.Clients, ", "))}
	}
	return a.Expect(ctx, d.ExpectRequest)
}

// refuseFormats refuses the migration of a VM that has an image format on a volume of this server. Its target would read
// the image's header too early, and so could never write.
func refuseFormats(ctx context.Context, a *client.Client, disks []socketDisk) error {
	for _, d := range disks {
		if d.isRaw {
			continue
		}
		d.DryRun = true
		if _, err := a.Expect(ctx, d.ExpectRequest); err == nil {
			return &term.Failure{Code: term.ExitRefused, Next: "shut the VM down to move it",
				Err: fmt.Errorf("volume %s is not a raw disk of this VM, so the VM could not write to it after a live migration", d.Volume)}
		}
	}
	return nil
}

// libvirtDomain is the part of a VM's definition that names its disks.
type libvirtDomain struct {
	XMLName xml.Name `xml:"domain"`
	Disks   []struct {
		ReadOnly *struct{} `xml:"readonly"`
		Driver   struct {
			Format string `xml:"type,attr"`
		} `xml:"driver"`
		Encryption *struct{} `xml:"encryption"`
		Source     struct {
			Encryption *struct{} `xml:"encryption"`
			Protocol   string    `xml:"protocol,attr"`
			Name       string    `xml:"name,attr"`
			Host       struct {
				Socket string `xml:"socket,attr"`
			} `xml:"host"`
		} `xml:"source"`
	} `xml:"devices>disk"`
	Arguments []struct {
		Value string `xml:"value,attr"`
	} `xml:"commandline>arg"`
}

// writableDisks returns the disks of a libvirt VM that are exports at a unix socket, and are not read-only.
func writableDisks(definition io.Reader) (disks []socketDisk, err error) {
	var domain libvirtDomain
	if err := xml.NewDecoder(definition).Decode(&domain); err != nil {
		return nil, err
	}
	add := func(export, socket string, isRaw bool) {
		volume, options, _ := strings.Cut(export, "?")
		if socket != "" && !asksToRead(options) {
			disks = append(disks, socketDisk{client.ExpectRequest{Volume: volume, Socket: socket}, isRaw})
		}
	}
	for _, d := range domain.Disks {
		isRaw := cmp.Or(d.Driver.Format, "raw") == "raw" && d.Encryption == nil && d.Source.Encryption == nil
		if d.Source.Protocol == "nbd" && d.ReadOnly == nil {
			add(d.Source.Name, d.Source.Host.Socket, isRaw)
		}
	}
	var blockdevs []map[string]string // the values of -blockdev, for a libvirt that drops <reconnect>
	for _, argument := range domain.Arguments {
		blockdev := map[string]string{}
		for option := range strings.SplitSeq(argument.Value, ",") {
			key, value, _ := strings.Cut(option, "=")
			blockdev[key] = value
		}
		blockdevs = append(blockdevs, blockdev)
	}
	for _, b := range blockdevs {
		isFormatAbove := func(o map[string]string) bool {
			return o["file"] != "" && o["file"] == b["node-name"] && o["driver"] != "raw" && o["driver"] != "throttle"
		}
		if b["driver"] == "nbd" && b["read-only"] != "on" {
			add(b["export"], b["server.path"], !slices.ContainsFunc(blockdevs, isFormatAbove))
		}
	}
	return disks, nil
}

// asksToRead reports whether the options of an export name rule out writes.
func asksToRead(options string) bool {
	for option := range strings.SplitSeq(options, "&") {
		switch key, value, _ := strings.Cut(option, "="); key {
		case "readonly", "backup":
			if value != "0" {
				return true
			}
		case "at", "stale":
			return true
		}
	}
	return false
}
