package importer

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
)

// imageInfo is the part of `qemu-img info` that matters here. It describes one image of a chain of backing files.
type imageInfo struct {
	File         string `json:"filename"`
	Format       string `json:"format"`
	VirtualBytes int64  `json:"virtual-size"`
	Backing      string `json:"backing-filename"`
	Specific     struct {
		Data struct {
			DataFile  string  `json:"data-file"`  // of qcow2
			ParentCID *uint32 `json:"parent-cid"` // of vmdk
			Extents   []struct {
				File         string `json:"filename"`
				VirtualBytes int64  `json:"virtual-size"`
			} `json:"extents"` // of vmdk, in the order of the disk
		} `json:"data"`
	} `json:"format-specific"`
}

// external returns another file that the image names, or "".
func (i *imageInfo) external() string {
	other := cmp.Or(i.Backing, i.Specific.Data.DataFile)
	for _, e := range i.Specific.Data.Extents {
		if e.File != i.File {
			other = cmp.Or(other, e.File)
		}
	}
	return other
}

// namesDataFile reports whether head begins a qcow2 image of version 3 that keeps its data in another file.
func namesDataFile(head []byte) bool {
	const features, dataFile = 79, 1 << 2 // the lowest byte of the incompatible features, and the bit
	return len(head) > features && bytes.HasPrefix(head, []byte("QFI\xfb\x00\x00\x00\x03")) && head[features]&dataFile != 0
}

func errExternal(name, other string) error {
	return refused("if the file is a guest's raw disk, add --format raw; if it is an image, and you trust it to read files of this host, add --external-files",
		"%s looks like an image that takes data from %s", name, other)
}

// openImage checks that a disk image and its backing files are complete, and then opens it through qemu-nbd as a raw
// disk.
func (s *Source) openImage(ctx context.Context, from From, f *hostFile) error {
	args := []string{"info", f.path}
	if from.Format != "" {
		args = append(args, "-f", from.Format)
	}
	var top imageInfo
	if err := qemuJSON(ctx, &top, args...); err != nil {
		return qemuError(s.Name, err, nil)
	}
	chain := []imageInfo{top}
	if other := top.external(); other != "" && !from.ExternalFiles {
		return errExternal(s.Name, fmt.Sprintf("%.200q", other))
	}
	if top.Backing != "" {
		chain = nil
		if err := qemuJSON(ctx, &chain, append(args, "--backing-chain")...); err != nil {
			return qemuError(s.Name, err, nil)
		}
	}
	s.Format = top.Format
	if err := s.checkChain(ctx, chain); err != nil {
		return err
	}
	return s.serveImage(ctx, top.spec())
}

// spec returns the "json:" file name that makes QEMU open the image with its format and its true size.
func (i *imageInfo) spec() string {
	options := map[string]any{"driver": i.Format, "file": map[string]string{"driver": "file", "filename": i.File}}
	if info, err := os.Stat(i.File); err == nil && !info.Mode().IsRegular() {
		options["file"] = map[string]string{"driver": "host_device", "filename": i.File}
	}
	if i.Format == vhdFormat {
		// QEMU before 10.0 takes the size of most VHDs from their geometry, which is rounded down.
		options["force_size_calc"] = "current_size"
	}
	text, _ := json.Marshal(options) // maps of strings always marshal
	return "json:" + string(text)
}

// qemuJSON runs qemu-img, and decodes what it prints.
func qemuJSON(ctx context.Context, into any, args ...string) error {
	out, err := exec.CommandContext(ctx, "qemu-img", append(args, "--output=json")...).Output()
	if err != nil {
		return err
	}
	return json.Unmarshal(out, into)
}

// serveImage starts qemu-nbd on a private socket, and connects to it.
func (s *Source) serveImage(ctx context.Context, spec string) error {
	dir, err := os.MkdirTemp("", "blockrepl-import")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	socket := filepath.Join(dir, "nbd")
	running, kill := context.WithCancel(ctx)
	var stderr bytes.Buffer
	cmd := exec.CommandContext(running, "qemu-nbd", "--read-only", "--socket", socket, spec)
	cmd.Stderr = &stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	ended := make(chan error, 1)
	go func() {
		ended <- cmd.Run()
		kill()
	}()
	conn, err := awaitSocket(running, socket)
	if err == nil {
		err = s.readExport(ctx, conn, "", nil)
	}
	if err != nil {
		kill()
		if exit := <-ended; stderr.Len() > 0 || errors.Is(exit, exec.ErrNotFound) {
			err = cmp.Or(exit, err)
		}
		return qemuError(s.Name, err, stderr.Bytes())
	}
	s.onClose(func() {
		kill()
		<-ended
	})
	return nil
}

// awaitSocket connects to a socket once it exists.
func awaitSocket(ctx context.Context, path string) (net.Conn, error) {
	const poll = 10 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	for {
		conn, err := net.Dial("unix", path)
		if err == nil || !clock.Sleep(ctx, poll) {
			return conn, err
		}
	}
}

// qemuError explains why one of QEMU's programs failed, in its own words if it has printed any.
func qemuError(name string, err error, stderr []byte) error {
	if errors.Is(err, exec.ErrNotFound) {
		return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("%s is an image, and reading it takes qemu-img and qemu-nbd", name),
			Next: "install the package qemu-utils (Debian, Ubuntu) or qemu-img (RHEL, Fedora)"}
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && len(stderr) == 0 {
		stderr = exit.Stderr
	}
	if text := strings.Join(strings.Fields(string(stderr)), " "); text != "" {
		err = errors.New(text)
	}
	return fmt.Errorf("read %s as an image: %w", name, err)
}
