package linuxhost

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/address"
)

// A leftover is what an earlier process has left of a share. It is a holding that can only be released. Until then it is
// the obstacle of its own share, and of any share with its address, because each attempt to release it removes that address.

// cleanUpsMax is how many leftovers are withdrawn at a time.
const cleanUpsMax = 16

// findLeftovers makes a holding for each share in the run directory.
func (h *Host) findLeftovers() error {
	entries, err := os.ReadDir(h.options.RunDir)
	for _, entry := range entries {
		if !entry.IsDir() || !isSerial(entry.Name()) {
			continue
		}
		n, noteErr := readNote(filepath.Join(h.options.RunDir, entry.Name()))
		held := h.newHolding(entry.Name(), n)
		held.inherited = true
		held.noteErr = noteErr
		held.obstacle = fmt.Errorf("what an earlier gateway has left in %s is still being withdrawn", held.dir)
		if n.Place != nil {
			held.address = n.Place.Address.Addr()
			held.entrance = address.New(*n.Place, h.networks, held.log)
		}
		h.holdings[held.serial] = held
	}
	return err
}

func (h *Host) leftovers() []*holding {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Values(h.holdings)), func(held *holding) bool { return !held.inherited })
}

// checkLeftovers returns an error if a leftover is in the way of the share.
func (h *Host) checkLeftovers(share gateway.Share) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, held := range h.holdings {
		if held.inherited && held.excludes(share.Serial, share.Address.Addr()) {
			return held.obstacle
		}
	}
	return nil
}

// CleanUp implements gateway.Host. An error for one share does not keep it from withdrawing the others.
func (h *Host) CleanUp(ctx context.Context) error {
	leftovers := h.leftovers()
	errs := make([]error, len(leftovers))
	jobs.Each(leftovers, cleanUpsMax, func(i int, held *holding) {
		if err := held.cleanUp(ctx); err != nil {
			errs[i] = fmt.Errorf("clean up after an earlier gateway in %s: %w", held.dir, err)
			h.mu.Lock()
			defer h.mu.Unlock()
			held.obstacle = errs[i]
		}
	})
	h.mu.Lock()
	defer h.mu.Unlock()
	return errors.Join(append(errs, h.restoreSettingsLocked())...) // the earlier process may have ended just before that step
}

// cleanUp withdraws a leftover.
func (h *holding) cleanUp(ctx context.Context) error {
	switch {
	case errors.Is(h.noteErr, fs.ErrNotExist): // the note is the first to come and the last to go
		if err := removeTree(h.dir); err != nil {
			return err
		}
		h.host.unregister(h)
		return nil
	case h.noteErr != nil:
		return h.noteErr
	}
	if err := h.Release(ctx, true); err != nil {
		return err
	}
	h.log.Info("share of an earlier process withdrawn")
	return nil
}
