package commands

import (
	"encoding/xml"
	"regexp"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
)

func init() {
	addLines("volume show none", "volume xml db --device vdb", "volume xml none", "volume xml db --device hda")
}

func TestXMLOfAVolume(t *testing.T) {
	atCluster(t, func(o operator) {
		for flags, want := range map[string][]string{
			"":                                    {"name='vol0'", "discard='unmap'", "<reconnect delay='86400'/>", "dev='vda' bus='virtio'"},
			"--device sdb --socket /run/a.sock":   {"dev='sdb' bus='scsi'", "socket='/run/a.sock'"},
			"--readonly":                          {"name='vol0?readonly'", "<readonly/>"},
			"--qemu-args":                         {"export=vol0,discard=unmap,reconnect-delay=86400'", "drive=vda,addr=0x10"},
			"--qemu-args --readonly --device vdj": {"export=vol0?readonly,", ",read-only=on", "drive=vdj,addr=0x19"},
		} {
			out := o.do("volume xml vol0 "+flags, 0, "")
			wantAll(o.T, out, want...)
			if err := xml.Unmarshal([]byte(out), new(struct{})); err != nil {
				o.T.Errorf("%s: %v:\n%s", flags, err, out)
			}
		}
		o.do("volume xml none", term.ExitError, `no volume "none"`)
		o.do("volume xml vol0 --device /dev/vdb", term.ExitUsage, "such as vdb")
		o.do("volume xml vol0 --socket /run/a,b", term.ExitUsage, "absolute path")
		for _, target := range []string{"sda", "vdk", "vdaa"} {
			o.do("volume xml vol0 --qemu-args --device "+target, term.ExitUsage, "vda to vdj")
		}
	})
}

// The manual once showed a disk that dropped trims, and that gave the guest I/O errors after five minutes.
func TestManualShowsTheDiskThatTheCommandPrints(t *testing.T) {
	atCluster(t, func(o operator) {
		page := readDoc(o.T, "docs/clients.md")
		if disk := o.do("volume xml vol0", 0, ""); !strings.Contains(page, disk) {
			o.T.Errorf("the manual lacks:\n%s", disk)
		}
		o.do("volume create vm1-root 1MiB", 0, "")
		if disk := o.do("volume xml vm1-root", 0, ""); !strings.Contains(readDoc(o.T, "docs/platforms/libvirt.md"), disk) {
			o.T.Errorf("the page on libvirt lacks:\n%s", disk)
		}
		blockdev := regexp.MustCompile(`driver=nbd[^']+`).FindString(o.do("volume xml vol0 --qemu-args", 0, "driver=nbd"))
		if !strings.Contains(page, blockdev+"\n") {
			o.T.Errorf("the manual lacks -blockdev %s", blockdev)
		}
	})
}
