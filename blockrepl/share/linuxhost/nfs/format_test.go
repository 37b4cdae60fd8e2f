package nfs

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
)

// Kubernetes removes a share as soon as its only pod is deleted, which may be during the first mkfs.
func TestRemovalOfAShareDoesNotInterruptMkfs(t *testing.T) {
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, ext4.program), []byte("#!/bin/sh\n: >\"$0.finished\"\n"), 0o755))
	t.Setenv("PATH", dir)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	request := export.Request{Device: filepath.Join(dir, "device"), IsAllZeroes: func(context.Context) (bool, error) {
		cancel()
		return true, nil
	}}
	request.Share.SizeBytes = ext4.sizeMinBytes
	_, failed := formatVolume(ctx, request, takeOver(t, &memoryState{}, ""), superblock{blank: true}) // this mkfs makes nothing
	if _, err := os.Stat(filepath.Join(dir, ext4.program+".finished")); err != nil {
		t.Errorf("mkfs has not finished: %v", failed)
	}
}
