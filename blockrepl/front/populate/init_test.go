package populate_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

func TestInitStoresAContainerOnlyOnPurpose(t *testing.T) {
	withSource(t, 3, func(t *testing.T, c *servertest.Cluster, _ []byte) {
		c.Must(c.Operator(0).Create(t.Context(), "vm", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a"}}))
		file := filepath.Join(t.TempDir(), "disk")
		load := func(content string, raw bool) error {
			c.Must(nil, os.WriteFile(file, []byte(content), 0o600))
			_, err := c.Operator(0).Init(t.Context(), "vm", client.InitRequest{Content: client.InitCopy, From: file, Raw: raw})
			return err
		}
		for content, want := range map[string]string{
			"QFI\xfb\x00\x00\x00\x03":           "qcow2 image, not a raw disk: convert it with `qemu-img convert -O raw " + file,
			"KDMV" + strings.Repeat("x", 2<<20): "vmdk", // larger than the volume
			"conectix":                          "vhd",
			"vhdxfile":                          "vhdx",
			strings.Repeat("<", 64) + "\x7f\x10\xda\xbe": "vdi",
			"\x1f\x8b\x08\x00":                           "gzip -dc " + file,
			"BZh91AY&SY":                                 "bzip2",
			strings.Repeat("\x00", 257) + "ustar\x0000":  "tar",
		} {
			wantRefusal(c, load(content, false), want)
		}
		for _, disk := range []string{"", "QF", "LUKS\xba\xbe", strings.Repeat("\x00", 512) + "conectix"} {
			c.Must(nil, load(disk, false))
		}
		c.Must(nil, load("QFI\xfb", true))
		if got := c.ConnectTo(0, "vm").Read(0, 512); !bytes.HasPrefix(got, []byte("QFI\xfb\x00")) {
			t.Errorf("the volume begins with %q", got[:8])
		}
	})
}

func TestInitKeepsAContainerOnlyOnPurpose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 2, nil)
		const magic = "QFI\xfb"
		path := datadir.ImageFile(c.Options(0).DataDir, c.Volume.Name)
		c.Must(nil, os.MkdirAll(filepath.Dir(path), 0o700))
		c.Must(nil, os.WriteFile(path, []byte(magic), 0o600))
		c.Must(nil, os.Truncate(path, c.Volume.Size))
		c.Start(0, 1)
		keep := func(raw bool) error {
			_, err := c.Operator(0).Init(t.Context(), c.Volume.Name, client.InitRequest{Content: client.InitKeep, Raw: raw})
			return err
		}
		wantRefusal(c, keep(false), "qcow2 image, not a raw disk: convert it with `qemu-img convert -O raw "+path)
		c.Must(nil, keep(true))
		c.AwaitHealthy(0, 1)
		if got := c.Connect(1, "reader").Read(0, 512); !bytes.HasPrefix(got, []byte(magic)) {
			t.Errorf("the volume begins with %q", got[:8])
		}
	})
}
