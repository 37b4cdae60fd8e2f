package nfs

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/share/notice"
)

// New returns the Kind for NFS. A process needs only one.
func New(log *slog.Logger) export.Kind {
	return &kind{log: log, servers: map[string]*server{}}
}

type kind struct {
	log  *slog.Logger
	busy clock.Locks[string] // by serial; held while a share's Start or Withdraw runs

	mu      sync.Mutex         // guards servers, which is by serial
	servers map[string]*server // those that this process has started, wholly or in part
}

// shareDir is the directory of a share. The package's comment lists its entries.
type shareDir string

func (d shareDir) namespace() string { return filepath.Join(string(d), "netns") }
func (d shareDir) pipes() string     { return filepath.Join(string(d), "pipefs") }
func (d shareDir) volume() string    { return filepath.Join(string(d), "volume") }
func (d shareDir) device() string    { return filepath.Join(string(d), "device") }

// nfsd returns the path of one of nfsd's control files, or of their directory.
func (d shareDir) nfsd(names ...string) string {
	return filepath.Join(string(d), "nfsd", filepath.Join(names...))
}

// Check implements export.Kind.
func (k *kind) Check(share gateway.Share) error {
	if _, err := parseSerial(share.Serial); err != nil {
		return err
	}
	if share.Address.IsValid() && k.find(share.Serial) == nil { // otherwise the share itself may have the port
		if err := portalAt(share.Address.Addr()).CheckFree(); err != nil {
			return err
		}
	}
	format, err := formatOf(share)
	if err != nil {
		return err
	}
	if err := needProgram(format.program, format.debianPackage); err != nil {
		return err
	}
	for _, program := range []string{"cat", "echo"} {
		if err := needProgram(program, "coreutils"); err != nil {
			return err
		}
	}
	if share.LookUpGroups {
		if err := cmp.Or(needProgram("getent", "libc-bin"), needProgram("id", "coreutils")); err != nil {
			return err
		}
	}
	modules := []string{"nfsd"}
	// Only this list shows a built-in ext4 where there is no modprobe.
	if known, _ := os.ReadFile("/proc/filesystems"); !slices.Contains(strings.Fields(string(known)), format.name) {
		modules = append(modules, format.name)
	}
	return configfs.LoadModules(modules...)
}

func (k *kind) find(serial string) *server {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.servers[serial]
}

func needProgram(program, debianPackage string) error {
	if _, err := exec.LookPath(program); err != nil {
		return fmt.Errorf("the program %s is missing; install the package %s", program, debianPackage)
	}
	return nil
}

func parseSerial(serial string) ([]byte, error) {
	uuid, err := hex.DecodeString(serial)
	if err != nil || len(uuid) != 16 {
		return nil, fmt.Errorf("the share's serial %q is not 32 hexadecimal digits", serial)
	}
	return uuid, nil
}

// Start implements export.Kind.
func (k *kind) Start(ctx context.Context, request export.Request) (export.Export, error) {
	if err := k.Check(request.Share); err != nil {
		return nil, err
	}
	s, err := newServer(notice.About(k.log, request.Share.Serial).With("share", request.Share.Volume), request)
	if err != nil {
		return nil, err
	}
	serial := request.Share.Serial
	err = k.runAlone(ctx, serial, func() error {
		k.mu.Lock()
		_, exists := k.servers[serial]
		if !exists {
			k.servers[serial] = s
		}
		k.mu.Unlock()
		if exists {
			return fmt.Errorf("this host has not withdrawn its earlier export with the serial %s", serial)
		}
		return s.start(ctx)
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

var _ export.ConnectionCloser = (*kind)(nil)

// CloseConnections implements export.ConnectionCloser.
func (k *kind) CloseConnections(serial, _ string) error {
	cutOff(k.find(serial))
	return nil
}

// Withdraw implements export.Kind.
func (k *kind) Withdraw(ctx context.Context, serial, dir string) error {
	return k.runAlone(ctx, serial, func() error {
		if err := withdraw(notice.About(k.log, serial).With("serial", serial), shareDir(dir), k.find(serial)); err != nil {
			return err
		}
		k.mu.Lock()
		defer k.mu.Unlock()
		delete(k.servers, serial)
		return nil
	})
}

// runAlone runs work after the share's earlier work has ended. It returns when ctx ends even if work has not, because a
// system call that waits for the device cannot be interrupted. The share's next runAlone then waits for that work.
func (k *kind) runAlone(ctx context.Context, serial string, work func() error) error {
	unlock, err := k.busy.Lock(ctx, serial)
	if err != nil {
		return context.Cause(ctx)
	}
	result := make(chan error, 1)
	go func() {
		err := work()
		unlock()
		result <- err
	}()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
