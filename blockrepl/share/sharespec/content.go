package sharespec

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

const (
	// HeadBytes is how much of a volume's beginning FileSystemIn needs.
	HeadBytes = 2048
	// These are the smallest volumes that a gateway formats.
	ext4BytesMin = 16 << 20
	xfsBytesMin  = 300 << 20
)

// FileSystemIn returns "ext4" or "xfs" if a volume that begins with head has such a file system, and otherwise "". It
// counts ext2 and ext3 as ext4, because the same driver mounts them.
func FileSystemIn(head []byte) string {
	const ext4Magic = 1080 // the offset of s_magic
	switch {
	case bytes.HasPrefix(head, []byte("XFSB")):
		return "xfs"
	case len(head) >= HeadBytes && bytes.HasPrefix(head[ext4Magic:], []byte{0x53, 0xef}):
		return "ext4"
	}
	return ""
}

// Content describes a volume that is to get a share.
type Content struct {
	SizeBytes  int64
	FileSystem string // from FileSystemIn; it matters only for NFS
	AllZeroes  bool   // it matters only for NFS
}

// CheckContent returns an error if a gateway could not export the volume. The error continues a sentence that begins
// with the volume's name.
func CheckContent(s *client.ShareSpec, c Content) error {
	needed := int64(ext4BytesMin)
	if s.FileSystem == "xfs" {
		needed = xfsBytesMin
	}
	switch {
	case s.BlockSize != 0 && c.SizeBytes%int64(s.BlockSize) != 0:
		return fmt.Errorf("has %d bytes, which is no multiple of the block size %d; enlarge it", c.SizeBytes, s.BlockSize)
	case s.Kind != client.ShareNFS:
	case s.Encrypted && c.FileSystem != "":
		return fmt.Errorf("is not encrypted: it has the file system %s", c.FileSystem)
	case s.Encrypted: // only a gateway can look inside
	case c.FileSystem != "" && s.FileSystem != "" && c.FileSystem != s.FileSystem:
		return fmt.Errorf("has the file system %s, and not %s; leave --file-system out", c.FileSystem, s.FileSystem)
	case c.FileSystem != "":
	case !c.AllZeroes:
		return errors.New("holds data, but does not begin with an ext4 or XFS file system; a gateway formats only a volume that is all zeroes")
	case c.SizeBytes < needed:
		return fmt.Errorf("is too small for its file system, which needs %d MiB; enlarge it", needed>>20)
	}
	return nil
}
