package populate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/blockrepl/blockrepl/blockrepl/base/container"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: init.go. Does: recognizes a file in a container format such as qcow2, which no client could boot or mount
// if it were copied to a volume as it is. Goes to: a refusal that names the conversion.

// checkRaw refuses a file that is in a container format, such as qcow2, instead of being a raw disk image, or that is
// shorter than its content says.
func checkRaw(f *os.File) error {
	head := make([]byte, max(container.HeadBytes, container.ClaimBytes))
	n, err := f.ReadAt(head, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("init: %w", err)
	}
	if c, ok := container.Recognize(f.Name(), head[:n]); ok {
		return fmt.Errorf("%w: %s is %s, not a raw disk: %s, and give the result to --from; to store these bytes as they are, add --raw",
			replica.ErrRefused, f.Name(), c.Is, c.Next)
	}
	info, err := f.Stat()
	if claimed, by := container.ClaimedBytes(head[:n]); err == nil && info.Mode().IsRegular() && claimed > info.Size() {
		return fmt.Errorf("%w: %s is cut short: it has %d bytes, but its %s needs %d; copy it again; to store these bytes as they are, add --raw",
			replica.ErrRefused, f.Name(), info.Size(), by, claimed)
	}
	return nil
}

// checkRawImage applies checkRaw to the volume's own image file, for an init that keeps the file's content.
func checkRawImage(ctx context.Context, v *volume.Volume) error {
	status, err := v.StatusSoon(ctx)
	if err != nil || !status.Blank || v.Local().Late != "" { // Volume.Init refuses a volume that exists or has no open image
		return err
	}
	f, err := os.Open(v.Local().Image)
	if err != nil {
		return nil // the image has no file, or Volume.Init reports why it is closed
	}
	defer f.Close()
	return checkRaw(f)
}
