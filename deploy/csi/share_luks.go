package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Comes from: NodeStageVolume, with the passphrase of an encrypted claim. Does: keeps that passphrase while the claim is
// staged, and opens LUKS when this node becomes the share's gateway. Goes to: the export.
//
// So only the nodes that have a pod of the claim can be its gateway. Rejected: letting each gateway read the Secret,
// because every node would then need the right to read the Secrets of all namespaces.

// headBytes is how much of a device must be zeroes before package nfs formats it.
const headBytes = 4096

// luksLayer implements linuxhost.Layer.
type luksLayer struct {
	node *node
	// keyDir has a file with the passphrase for each volume id. It is in memory, and outlives the process, because kubelet
	// does not stage a volume again after an upgrade of the driver.
	keyDir string
}

func (l *luksLayer) keyFile(id string) string { return filepath.Join(l.keyDir, id) }

func (l *luksLayer) hasKey(id string) bool {
	_, err := os.Stat(l.keyFile(id))
	return err == nil
}

func (l *luksLayer) saveKey(id, passphrase string) error {
	if err := os.MkdirAll(l.keyDir, 0o700); err != nil {
		return internal(err)
	}
	return internal(atomicfile.Write(atomicfile.Host{}, l.keyFile(id), []byte(passphrase)))
}

func (l *luksLayer) forgetKey(id string) error {
	if !volumeID.MatchString(id) {
		return nil
	}
	if err := os.Remove(l.keyFile(id)); !errors.Is(err, fs.ErrNotExist) {
		return internal(err)
	}
	return nil
}

// mappingFile holds the name of a share's decrypted device.
func mappingFile(dir string) string { return filepath.Join(dir, "mapping") }

func (l *luksLayer) Open(_ context.Context, request export.Request) (export.Request, error) {
	share := request.Share
	if !share.Encrypted {
		return request, nil
	}
	passphrase, err := os.ReadFile(l.keyFile(share.VolumeID))
	if err != nil {
		return request, fmt.Errorf("%w: %w", errNoPassphrase, err)
	}
	d := &device{backendID: backendID{ID: share.VolumeID, Volume: share.Volume, Client: commonWriter}, path: request.Device}
	if err := os.WriteFile(mappingFile(request.Dir), []byte(d.mapping()), 0o600); err != nil {
		return request, err
	}
	if err := l.node.openLUKS(d, string(passphrase)); err != nil {
		return request, withoutCode(err)
	}
	blank, err := l.clearIfBlank(d)
	request.Device = d.top()
	request.IsAllZeroes = func(context.Context) (bool, error) { return blank, nil }
	return request, withoutCode(err)
}

// clearIfBlank reports whether formatting the decrypted device would destroy nothing. It then zeroes the device's head,
// because what was never written decrypts to noise.
func (l *luksLayer) clearIfBlank(d *device) (bool, error) {
	top, err := diskAt(d.top())
	if err != nil {
		return false, err
	}
	switch kind, err := l.node.content(d, top); {
	case kind != "" || status.Code(err) == codes.FailedPrecondition: // unknown data may be the export's own interrupted mkfs
		return false, nil
	case err != nil:
		return false, err
	}
	return true, top.write(make([]byte, headBytes), 0)
}

func (l *luksLayer) Resize(_ context.Context, _ gateway.Share, dir string) error {
	return changeMapping(dir, "resize")
}

func (l *luksLayer) Close(_ context.Context, _, dir string) error { return changeMapping(dir, "close") }

// changeMapping runs an action of cryptsetup on a share's decrypted device, if there is such a device.
func changeMapping(dir, action string) error {
	name, err := os.ReadFile(mappingFile(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	files, _ := filepath.Glob("/sys/block/dm-*/dm/name") // the pattern is valid
	hasName := func(file string) bool { return readTrimmed(file) == string(name) }
	if err != nil || !slices.ContainsFunc(files, hasName) {
		return err
	}
	return withoutCode(cryptsetup("", action, string(name)))
}

// withoutCode turns a gRPC error, or nil, into an error for a share's status.
func withoutCode(err error) error {
	if err == nil {
		return nil
	}
	return errors.New(status.Convert(err).Message())
}
