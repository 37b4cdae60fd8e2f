package commands

import (
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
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
		UsageText: "blockrepl volume expect VOLUME|--libvirt [--dry-run] [--admin ADDR]",
		Description: `A QEMU is refused while another client holds its volume. Type this command on the target's host
just before a live migration. The next QEMU that opens the volume at this server's unix socket
within a minute is admitted, and its first write shuts the source out.

Under libvirt, the package's hook /etc/libvirt/hooks/qemu.d/blockrepl types the command for you.

EXAMPLES:
   blockrepl volume expect vol0
   virsh -c qemu+ssh://host-a/system dumpxml vm1 | blockrepl volume expect --libvirt

EXIT STATUS:
   0 done   1 an error   2 wrong usage   3 refused   6 the server does not answer`,
		Flags:  adminFlags(&cli.BoolFlag{Name: "libvirt", Usage: "announce the writable NBD disks of the VM whose XML is on standard input"}, dryRunFlag()),
		Action: queryAction(optionalVolume, volumeExpect),
	}
}

func volumeExpect(ctx context.Context, c *cli.Context, a *client.Client) (err error) {
	if c.Bool("libvirt") == c.Args().Present() {
		return term.Usagef("volume expect: want either VOLUME or --libvirt")
	}
	disks := []client.ExpectRequest{{Volume: c.Args().First()}}
	if c.Bool("libvirt") {
		if disks, err = writableDisks(io.LimitReader(c.App.Reader, domainBytesMax)); err != nil {
			return fmt.Errorf("volume expect: read the VM's XML: %w", err)
		}
	}
	reports := []client.ExpectReport{}
	for _, q := range disks { // a disk of another NBD server must not keep the others from being announced
		q.DryRun = c.Bool("dry-run")
		if r, failed := a.Expect(ctx, q); failed != nil {
			err = errors.Join(err, failed)
		} else {
			reports = append(reports, r)
		}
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

// writableDisks returns the raw disks of a libvirt VM that are exports at a unix socket, and are not read-only.
func writableDisks(definition io.Reader) (disks []client.ExpectRequest, err error) {
	var domain libvirtDomain
	if err := xml.NewDecoder(definition).Decode(&domain); err != nil {
		return nil, err
	}
	add := func(export, socket string) {
		volume, options, _ := strings.Cut(export, "?")
		if socket != "" && !asksToRead(options) {
			disks = append(disks, client.ExpectRequest{Volume: volume, Socket: socket})
		}
	}
	for _, d := range domain.Disks {
		// The target of any other disk reads a header too early, and could never write. Unannounced, it is refused in time.
		isRaw := cmp.Or(d.Driver.Format, "raw") == "raw" && d.Encryption == nil && d.Source.Encryption == nil
		if d.Source.Protocol == "nbd" && d.ReadOnly == nil && isRaw {
			add(d.Source.Name, d.Source.Host.Socket)
		}
	}
	for _, argument := range domain.Arguments { // the value of a -blockdev, for a libvirt that drops <reconnect>
		blockdev := map[string]string{}
		for option := range strings.SplitSeq(argument.Value, ",") {
			key, value, _ := strings.Cut(option, "=")
			blockdev[key] = value
		}
		if blockdev["driver"] == "nbd" && blockdev["read-only"] != "on" {
			add(blockdev["export"], blockdev["server.path"])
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
