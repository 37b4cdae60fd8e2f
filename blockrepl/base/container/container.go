// Package container recognizes files that wrap a disk in another format, such as a qcow2 image or a zip archive. If
// such a file were copied into a volume as it is, no client could boot or mount the volume.
package container

import (
	"slices"
	"strings"
)

// HeadBytes is how many bytes from the start of a file Recognize needs.
const HeadBytes = 512

// Container describes a file that is not a raw disk, and says how to get the raw disk.
type Container struct {
	Is    string // such as "a qcow2 image"
	Next  string // how to get the raw disk out of it
	Image bool   // the file is a disk image that qemu-img can read
	// Compression names the program that has compressed the file, such as "xz", or is "".
	Compression string
}

// The ways to get the disk out of a container. FILE stands for its path.
const (
	convertImage   = "convert it with `qemu-img convert -O raw FILE FILE.raw`"
	extractArchive = "extract the disk from it"
)

func unpackWith(program string) string { return "unpack it with `" + program + " -dc FILE >FILE.raw`" }

// signatures lists the magic bytes of each format. It omits the VHD of fixed size, because that format is the raw disk
// followed by a footer.
var signatures = []struct {
	off             int
	magic, is, next string
}{
	{0, "QFI\xfb", "a qcow2 image", convertImage},
	{0, "QED\x00", "a qed image", convertImage},
	{0, "KDMV", "a vmdk image", convertImage},
	{0, "COWD", "a vmdk image", convertImage},
	{0, "# Disk DescriptorFile", "the descriptor of a vmdk image", convertImage},
	{0, byteOrderMark + "# Disk DescriptorFile", "the descriptor of a vmdk image with a byte order mark", "save it again as UTF-8 without that mark"},
	{0, "conectix", "a vhd (vpc) image", convertImage},
	{0, "vhdxfile", "a vhdx image", convertImage},
	{64, "\x7f\x10\xda\xbe", "a vdi image", convertImage},
	{0, "WithoutFreeSpace", "a parallels image", convertImage},
	{0, "WithouFreSpacExt", "a parallels image", convertImage},
	{0, "Bochs Virtual HD Image", "a bochs image", convertImage},
	{0, "#!/bin/sh\n#V2.0 Format", "a cloop image", convertImage},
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

// byteOrderMark is what some editors on Windows put at the start of a text.
const byteOrderMark = "\ufeff"

// webPages are the beginnings, in lower case, of what a web server sends in place of a disk.
var webPages = []string{"<!doctype html", "<html", "<?xml ", "version https://git-lfs."}

// Recognize reports whether head, the first bytes of the file at path, shows a known format other than a raw disk, and
// describes that format.
func Recognize(path string, head []byte) (Container, bool) {
	for _, s := range signatures {
		if strings.HasPrefix(string(head[min(s.off, len(head)):]), s.magic) {
			c := Container{Is: s.is, Next: strings.ReplaceAll(s.next, "FILE", path), Image: s.next == convertImage}
			if program, compressed := strings.CutPrefix(s.is, "compressed with "); compressed {
				c.Compression = program
			}
			return c, true
		}
	}
	text := strings.ToLower(strings.TrimLeft(string(head[:min(HeadBytes, len(head))]), byteOrderMark+" \t\r\n"))
	if slices.ContainsFunc(webPages, func(start string) bool { return strings.HasPrefix(text, start) }) {
		return Container{Is: "a web page, such as a failed download leaves", Next: "download the disk again"}, true
	}
	return Container{}, false
}
