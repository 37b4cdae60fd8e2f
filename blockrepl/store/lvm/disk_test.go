package lvm

import (
	"errors"
	"os"
	"testing"
)

// Package disks finds a logical volume's disk by its name, so neither a creation nor a snapshot may choose another.
func TestLinksOfADiskKeepTheirTargets(t *testing.T) {
	const disk = "0123456789ab"
	h := newHost(t)
	s, o := h.start(thinPool), h.options()
	clone := o.Path + "~draft"
	targets := map[string]string{o.Path: LinkFor(thinPool, o.Path, disk, 1<<16), clone: LinkFor(thinPool, clone, disk, 2<<16)}
	if err := errors.Join(os.Symlink(targets[o.Path], o.Path), os.Symlink(targets[clone], clone)); err != nil {
		t.Fatal(err)
	}
	h.open(s, o)
	if err := s.ThinCopy(o.Path, clone); err != nil {
		t.Fatal(err)
	}
	for path, want := range targets {
		if lv, _ := Linked(path); lv.Device() != want || lv.Disk() != disk || h.volumes[lv.LV] == nil {
			t.Errorf("%s leads to %s on disk %q, want %s", path, lv, lv.Disk(), want)
		}
	}
}
