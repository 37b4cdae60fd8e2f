package importer

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os/exec"
	"regexp"
	"slices"
	"strconv"

	"github.com/blockrepl/blockrepl/blockrepl/base/container"
)

// Comes from: qemu.go, with an image and its backing files. Does: proves that none of their files is cut short or
// missing, because QEMU reads zeroes beyond the end of a file and reports no error. Goes to: a refusal, or the copy.

const (
	vhdFormat = "vpc" // QEMU's name for the VHD format
	vhdMagic  = "conectix"
)

var (
	// checkedFormats are the formats whose tables `qemu-img check` verifies.
	checkedFormats = []string{"qcow2", "qed", "vmdk", "vdi", "vhdx", "parallels"}
	// selfCheckingFormats fail to open, or to read, if they are cut short.
	selfCheckingFormats = []string{vhdFormat, "dmg", "cloop"}
)

// part is one of the files that hold an image's data. It covers the virtual disk from the end of the previous part up
// to the offset end.
type part struct {
	file *hostFile
	end  int64
}

// checkChain refuses an image unless it and all its backing files are complete, and nobody writes to them.
func (s *Source) checkChain(ctx context.Context, chain []imageInfo) error {
	parts := make([][]part, len(chain))
	for depth := range chain {
		image := &chain[depth]
		f, err := s.useFile(ctx, image.File)
		if err != nil {
			return err
		}
		if parts[depth], err = s.partsOf(ctx, image, f); err != nil {
			return err
		}
		switch image.Format {
		case Raw:
			err = s.checkRawBacking(f, chain[max(0, depth-1)].VirtualBytes)
		case vhdFormat:
			err = s.checkVHD(f)
		case "vmdk":
			err = s.checkVMDK(image, f, parts[depth])
		case "qcow2", "parallels":
			err = s.checkTablesEnd(image, f)
		}
		if err != nil {
			return err
		}
		if err := s.checkTables(ctx, image, f); err != nil {
			return err
		}
	}
	return s.checkMap(ctx, chain[0].spec(), parts)
}

// nameOf returns what messages call a file of the source.
func (s *Source) nameOf(f *hostFile) string {
	unpacked := s.Compression != "" && f == s.files[1]
	if f == s.files[0] || unpacked {
		return s.Name
	}
	return fmt.Sprintf("%.200q, a part of %s,", f.path, s.Name)
}

// partsOf returns the files with the data of an image whose own file is f.
func (s *Source) partsOf(ctx context.Context, image *imageInfo, f *hostFile) (parts []part, err error) {
	end := int64(0)
	for _, e := range image.Specific.Data.Extents {
		file, err := s.useFile(ctx, e.File)
		if err != nil {
			return nil, err
		}
		end += e.VirtualBytes
		parts = append(parts, part{file, end})
	}
	if len(parts) > 0 {
		return parts, nil
	}
	if name := image.Specific.Data.DataFile; name != "" {
		f, err = s.useFile(ctx, name)
	}
	return []part{{f, math.MaxInt64}}, err
}

// checkTables runs `qemu-img check`. A check that does not finish has not passed.
func (s *Source) checkTables(ctx context.Context, image *imageInfo, f *hostFile) error {
	const onlyLeaks = 3 // the exit status for space that is wasted, which harms no data
	if image.Format == Raw || slices.Contains(selfCheckingFormats, image.Format) {
		return nil
	}
	if !slices.Contains(checkedFormats, image.Format) {
		return s.incomplete("", "%s has the format %s, in which nothing shows whether a file is complete", s.nameOf(f), image.Format)
	}
	err := exec.CommandContext(ctx, "qemu-img", "check", "-q", "-f", image.Format, f.path).Run()
	exit, exited := errors.AsType[*exec.ExitError](err)
	switch {
	case !exited || ctx.Err() != nil:
		return cmp.Or(ctx.Err(), err)
	case exit.ExitCode() == onlyLeaks:
		return nil
	}
	return s.incomplete(copyAgain, "%s is damaged or incomplete, according to `qemu-img check`", s.nameOf(f))
}

// checkRawBacking refuses a raw backing file that may be cut short. If the file is smaller than the overlay image on
// top of it, either the overlay was grown or the file is cut short. Only the disk's own partition table or file system
// can tell which.
func (s *Source) checkRawBacking(f *hostFile, overlayBytes int64) error {
	if f.sizeBytes > overlayBytes-sectorBytes {
		return nil
	}
	head, err := readHead(f, f.sizeBytes)
	if err != nil {
		return err
	}
	if claimed, _ := container.ClaimedBytes(head); claimed > 0 && claimed <= f.sizeBytes {
		return nil
	}
	return s.incomplete("if the image was never grown, "+copyAgain, "%s may be cut short: it has %d bytes, but the image on top of it has %d",
		s.nameOf(f), f.sizeBytes, overlayBytes)
}

// checkVHD refuses a VHD that, according to its footer, is cut short or is a differencing disk (Microsoft's Virtual
// Hard Disk Image Format Specification). A VHD that is not of fixed size begins with a copy of the footer.
func (s *Source) checkVHD(f *hostFile) error {
	const sizeAt, typeAt, fixed, differencing = 48, 60, 2, 4
	footer, err := readHead(f, min(f.sizeBytes, sectorBytes))
	if err == nil && !bytes.HasPrefix(footer, []byte(vhdMagic)) {
		footer, err = f.lastSector()
	}
	if err != nil {
		return err
	}
	if len(footer) < sectorBytes {
		return s.incomplete(copyAgain, "%s is cut short: it has no footer", s.nameOf(f))
	}
	size := binary.BigEndian.Uint64(footer[sizeAt:])
	switch kind := binary.BigEndian.Uint32(footer[typeAt:]); {
	case kind == differencing: // QEMU would read zeroes in place of the parent's blocks
		return s.incomplete("merge the file with its parent (Merge-VHD, or vhd-util coalesce), and import the result; or, ",
			"%s is a differencing VHD, which holds only the blocks that have changed since a snapshot", s.nameOf(f))
	case kind == fixed && size > uint64(f.sizeBytes-sectorBytes):
		return s.incomplete(copyAgain, "%s is cut short: it has %d bytes, but its footer names %d", s.nameOf(f), f.sizeBytes, size)
	}
	return nil
}

// extentLine matches a line of a vmdk's descriptor that names an extent, and captures its sectors.
var extentLine = regexp.MustCompile(`(?m)^\s*(?:RW|RDONLY|NOACCESS)\s+(\d+)\s`)

// checkVMDK refuses a vmdk image of which QEMU would leave out data without an error: one that lacks its parent, or
// whose extents are unread or cut short.
func (s *Source) checkVMDK(image *imageInfo, f *hostFile, parts []part) error {
	const noParent = math.MaxUint32
	if parent := image.Specific.Data.ParentCID; parent != nil && *parent != noParent && image.Backing == "" {
		return s.incomplete("import the descriptor that names its parent; or, ", "%s holds only the blocks that have changed since a snapshot", s.nameOf(f))
	}
	head, err := readHead(f, f.sizeBytes)
	if err != nil {
		return err
	}
	if parts[0].file != f { // f is a vmdk descriptor: a text file that names the files with the data
		described := int64(0)
		for _, match := range extentLine.FindAllSubmatch(head, -1) {
			sectors, _ := strconv.ParseInt(string(match[1]), 10, 54) // too large a number is clamped, and refused below
			described = min(described+sectors*sectorBytes, math.MaxInt64/2)
		}
		if described > image.VirtualBytes {
			return s.incomplete("", "%s describes extents of %d bytes, but QEMU reads only %d of them", s.nameOf(f), described, image.VirtualBytes)
		}
	}
	for _, p := range parts {
		if err := s.checkESXiExtent(p.file); err != nil {
			return err
		}
	}
	return nil
}

// checkESXiExtent refuses a sparse extent file of ESXi that is shorter than its header says. The file's tables lie
// among the data, so truncation can remove a table together with all blocks that it points to, and leave no other
// trace.
func (s *Source) checkESXiExtent(f *hostFile) error {
	const freeSectorAt = 28
	head, err := readHead(f, min(f.sizeBytes, sectorBytes))
	if err != nil || len(head) < sectorBytes || !bytes.HasPrefix(head, []byte("COWD")) {
		return err
	}
	if used := int64(binary.LittleEndian.Uint32(head[freeSectorAt:])) * sectorBytes; used > f.sizeBytes {
		return s.incomplete(copyAgain, "%s is cut short: it has %d bytes, but its header names %d", s.nameOf(f), f.sizeBytes, used)
	}
	return nil
}

// mapping is a line of `qemu-img map`: a range of the disk, and its place in a file of the chain.
type mapping struct {
	Start, Length int64
	Depth         int // 0 is the image itself, 1 its backing file
	Data          bool
	Offset        *int64 // nil for compressed data, which fails to unpack if it is cut short
}

// checkMap checks that every block of the disk lies within its file. parts has the files for each depth of the chain.
func (s *Source) checkMap(ctx context.Context, spec string, parts [][]part) error {
	running, kill := context.WithCancel(ctx)
	defer kill()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(running, "qemu-img", "map", "--output=json", spec)
	cmd.Stderr = &stderr
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return qemuError(s.Name, err, nil)
	}
	short, needed, err := findShortFile(json.NewDecoder(out), parts)
	if short != nil || err != nil {
		kill()
	}
	ended := cmd.Wait()
	if short != nil {
		return s.incomplete(copyAgain, "%s is damaged or incomplete: it has %d bytes, but the disk has data up to byte %d of it", s.nameOf(short), short.sizeBytes, needed)
	}
	if err := cmp.Or(err, ended); err != nil {
		return qemuError(s.Name, err, stderr.Bytes())
	}
	return nil
}

// findShortFile returns the first file that ends before its data does, or nil. It decodes one mapping at a time, since
// a fragmented terabyte has millions.
func findShortFile(list *json.Decoder, parts [][]part) (short *hostFile, neededBytes int64, err error) {
	if _, err := list.Token(); err != nil {
		return nil, 0, err
	}
	for list.More() {
		var m mapping
		if err := list.Decode(&m); err != nil {
			return nil, 0, err
		}
		if !m.Data || m.Offset == nil {
			continue
		}
		if m.Depth < 0 || m.Depth >= len(parts) {
			return nil, 0, fmt.Errorf("the data at byte %d is in an unknown backing file", m.Start)
		}
		files := parts[m.Depth]
		at := slices.IndexFunc(files, func(p part) bool { return m.Start < p.end })
		if at < 0 {
			return nil, 0, fmt.Errorf("the data at byte %d is in an unknown extent", m.Start)
		}
		if end := *m.Offset + m.Length; end > files[at].file.sizeBytes {
			return files[at].file, end, nil
		}
	}
	_, err = list.Token()
	return nil, 0, err
}
