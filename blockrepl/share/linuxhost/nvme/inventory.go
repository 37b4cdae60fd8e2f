package nvme

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
)

// inventory lists what Withdraw may remove for one share. It is a file in the share's directory, which a later process
// reads, possibly one of a later release. It holds no secret.
type inventory struct {
	Subsystem string     `json:"subsystem"`
	Port      int        `json:"port,omitempty"`   // nvmet's id of the port
	Address   netip.Addr `json:"address,omitzero"` // of that port
	// Hosts are the host entries that this gateway has made, for this share or another. Every share that uses such an
	// entry lists it, and the last one to leave removes it.
	Hosts []string `json:"hosts,omitempty"`
}

func inventoryPath(dir string) string { return filepath.Join(dir, "nvmet.json") }

// loadInventory returns an empty inventory if the share has made nothing.
func loadInventory(dir string) (inventory, error) {
	var made inventory
	text, err := os.ReadFile(inventoryPath(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return made, nil
	}
	if err != nil {
		return made, err
	}
	if err := json.Unmarshal(text, &made); err != nil {
		return inventory{}, fmt.Errorf("read %s: %w", inventoryPath(dir), err)
	}
	return made, nil
}

func (e *editor) save(dir string, made inventory) error {
	text, err := json.Marshal(made)
	if err != nil {
		return err
	}
	return e.change(func() error { return atomicfile.Write(atomicfile.Host{}, inventoryPath(dir), text) })
}

// editInventory changes the target's inventory, in memory only if the file has changed too. Start calls it for the
// subsystem and the port, before any other call can see the target. For hosts, the caller holds kind.mu.
func (t *target) editInventory(edit func(*inventory)) error {
	made := t.made
	made.Hosts = slices.Clone(made.Hosts)
	edit(&made)
	if err := t.kind.save(t.dir, made); err != nil {
		return err
	}
	t.made = made
	return nil
}

// makeListed adds an object to the inventory, and then makes it. If the object exists, the error is fs.ErrExist, and the
// inventory stays as it was.
func (t *target) makeListed(path string, add func(*inventory)) error {
	if exists(path) {
		return fmt.Errorf("make %s: %w", path, fs.ErrExist)
	}
	before := t.made
	if err := t.editInventory(add); err != nil {
		return err
	}
	err := t.kind.mkdir(path)
	if errors.Is(err, fs.ErrExist) { // another program was faster
		if err := t.editInventory(func(made *inventory) { *made = before }); err != nil {
			return err
		}
	}
	return err
}
