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
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
)

// imageInfo is the part of `qemu-img info` that matters here.
type imageInfo struct {
	Format   string `json:"format"`
	Backing  string `json:"backing-filename"`
	Specific struct {
		Data struct {
			DataFile string `json:"data-file"`
			Extents  []struct {
				File string `json:"filename"`
			} `json:"extents"`
		} `json:"data"`
	} `json:"format-specific"`
}

// external returns another file that the image at path names, or "".
func (i *imageInfo) external(path string) string {
	other := cmp.Or(i.Backing, i.Specific.Data.DataFile)
	for _, e := range i.Specific.Data.Extents {
		if e.File != path {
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
	return refused("if it is a guest's raw disk, add --format raw; if it is an image, and you trust it to read files of this host, add --external-files",
		"%s looks like an image that takes data from %s", name, other)
}

// openImage checks an image, and serves it as a raw disk.
func openImage(ctx context.Context, from From) (*Source, error) {
	path, err := filepath.Abs(from.Name) // QEMU takes a relative name with a colon for a protocol
	if err != nil {
		return nil, err
	}
	args := []string{"info", "--output=json", path}
	if from.Format != "" {
		args = append(args, "-f", from.Format)
	}
	var info imageInfo
	out, err := exec.CommandContext(ctx, "qemu-img", args...).Output()
	if err == nil {
		err = json.Unmarshal(out, &info)
	}
	if err != nil {
		return nil, qemuError(from.Name, err, nil)
	}
	if other := info.external(path); other != "" && !from.ExternalFiles {
		return nil, errExternal(from.Name, fmt.Sprintf("%.200q", other))
	}
	// QEMU reads zeroes where an image is cut short. Only a check finds that.
	const corrupt = 2
	err = exec.CommandContext(ctx, "qemu-img", "check", "-q", "-f", info.Format, path).Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == corrupt {
		return nil, refused("copy it again, or see what is wrong: qemu-img check "+from.Name, "%s is damaged or incomplete", from.Name)
	}
	s, err := serveImage(ctx, from.Name, path, info.Format)
	if err == nil {
		s.Format = info.Format
	}
	return s, err
}

// serveImage starts qemu-nbd on a private socket, and connects to it.
func serveImage(ctx context.Context, name, path, format string) (*Source, error) {
	dir, err := os.MkdirTemp("", "blockrepl-import")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	socket := filepath.Join(dir, "nbd")
	running, kill := context.WithCancel(ctx)
	var stderr bytes.Buffer
	cmd := exec.CommandContext(running, "qemu-nbd", "--read-only", "--format", format, "--socket", socket, path)
	cmd.Stderr, cmd.SysProcAttr = &stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	ended := make(chan error, 1)
	go func() {
		ended <- cmd.Run()
		kill()
	}()
	var s *Source
	conn, err := awaitSocket(running, socket)
	if err == nil {
		s, err = readExport(ctx, name, conn, "", nil)
	}
	if err != nil {
		kill()
		if exit := <-ended; stderr.Len() > 0 || errors.Is(exit, exec.ErrNotFound) {
			err = cmp.Or(exit, err)
		}
		return nil, qemuError(name, err, stderr.Bytes())
	}
	s.close = func() {
		kill()
		<-ended
		conn.Close()
	}
	return s, nil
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
