package refill

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// Comes from: init.go. Does: recognizes a file that only contains a disk, which no client could boot or mount from
// a volume. Goes to: a refusal that names the conversion.

// containerHead is how much of a file the signatures cover, in bytes.
const containerHead = 512

// The ways to get the disk out of a container. FILE stands for its path.
const (
	convertImage   = "convert it with `qemu-img convert -O raw FILE FILE.raw`"
	extractArchive = "extract the disk from it"
)

func unpackWith(program string) string { return "unpack it with `" + program + " -dc FILE >FILE.raw`" }

// containers lists the signatures. A VHD of fixed size has none at its start: it is the disk itself, and a footer.
var containers = []struct {
	off             int
	magic, is, next string
}{
	{0, "QFI\xfb", "a qcow2 image", convertImage},
	{0, "QED\x00", "a qed image", convertImage},
	{0, "KDMV", "a vmdk image", convertImage},
	{0, "COWD", "a vmdk image", convertImage},
	{0, "# Disk DescriptorFile", "the descriptor of a vmdk image", convertImage},
	{0, "conectix", "a vhd (vpc) image", convertImage},
	{0, "vhdxfile", "a vhdx image", convertImage},
	{64, "\x7f\x10\xda\xbe", "a vdi image", convertImage},
	{0, "WithoutFreeSpace", "a parallels image", convertImage},
	{0, "WithouFreSpacExt", "a parallels image", convertImage},
	{0, "\x1f\x8b\x08", "compressed with gzip", unpackWith("gzip")},
	{0, "\xfd7zXZ\x00", "compressed with xz", unpackWith("xz")},
	{0, "\x28\xb5\x2f\xfd", "compressed with zstd", unpackWith("zstd")},
	{0, "\x50\x2a\x4d\x18", "compressed with zstd", unpackWith("zstd")}, // pzstd starts with a skippable frame
	{4, "1AY&SY", "compressed with bzip2", unpackWith("bzip2")},
	{0, "\x04\x22\x4d\x18", "compressed with lz4", unpackWith("lz4")},
	{0, "\x89LZO\x00", "compressed with lzop", unpackWith("lzop")},
	{0, "PK\x03\x04", "a zip archive", extractArchive},
	{0, "7z\xbc\xaf\x27\x1c", "a 7z archive", extractArchive},
	{257, "ustar", "a tar archive or an OVA", extractArchive},
	{0, "VMA\x00", "a vma backup of Proxmox", "extract the disk with `vma extract FILE DIRECTORY`"},
}

// refuseContainer returns an error if head, the start of the file at path, is that of a container.
func refuseContainer(path string, head []byte) error {
	for _, c := range containers {
		if strings.HasPrefix(string(head[min(c.off, len(head)):]), c.magic) {
			return fmt.Errorf("%w: %s is %s, not a raw disk: %s, and give the result to --from; to store these bytes as they are, add --raw",
				replica.ErrRefused, path, c.is, strings.ReplaceAll(c.next, "FILE", path))
		}
	}
	return nil
}

// checkRaw refuses a file that is a container.
func checkRaw(f *os.File) error {
	head := make([]byte, containerHead)
	n, err := f.ReadAt(head, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("init: %w", err)
	}
	return refuseContainer(f.Name(), head[:n])
}

// checkRawImage is checkRaw for an image that is to become the volume as it is.
func checkRawImage(ctx context.Context, v *server.Volume) error {
	status, err := v.StatusSoon(ctx)
	if err != nil || !status.Blank || v.Local().Late != "" { // Volume.Init refuses one that exists or has no open image
		return err
	}
	f, err := os.Open(v.Local().Image)
	if err != nil {
		return nil // the image has no file, or Volume.Init reports why it is closed
	}
	defer f.Close()
	return checkRaw(f)
}
