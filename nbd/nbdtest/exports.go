// Package nbdtest supports tests and benchmarks of an NBD server: a small strict client, a disk in memory that fails
// and waits on command, a plain file as a disk, and exports to serve them.
package nbdtest

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/nbd"
)

// Informed is a disk that can describe itself.
type Informed interface {
	nbd.Disk
	Info() nbd.Info
}

// Exports serves disks by name. If it has only one disk, the empty name selects that disk.
type Exports map[string]Informed

// List implements nbd.Exports.
func (e Exports) List(context.Context, *nbd.Client) ([]string, error) {
	return slices.Sorted(maps.Keys(e)), nil
}

// Describe implements nbd.Exports.
func (e Exports) Describe(_ context.Context, _ *nbd.Client, name string) (nbd.Info, error) {
	_, info, err := e.find(name)
	return info, err
}

// Open implements nbd.Exports.
func (e Exports) Open(_ context.Context, _ *nbd.Client, name string) (nbd.Disk, nbd.Info, error) {
	return e.find(name)
}

func (e Exports) find(name string) (nbd.Disk, nbd.Info, error) {
	if name == "" && len(e) == 1 {
		for only := range e {
			name = only
		}
	}
	d, ok := e[name]
	if !ok {
		return nil, nbd.Info{}, fmt.Errorf("export %q: %w", name, nbd.ErrUnknownExport)
	}
	info := d.Info()
	info.Name = name
	return d, info, nil
}
