package objstore

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the operator, before relying on an archive. Does: exercises the store as a server would. Goes
// to: the check command.

// LargestObject is the size of a log segment that holds the largest record. Only the base of a volume with terabytes of
// data is larger.
const LargestObject = record.HeaderSize + record.MaxPayload + 1024

// TrialVolume is the directory in which Try works if the archive has no volume yet. Readers take it for a volume that
// was deleted.
const TrialVolume = "ffffffffffffffffffffffffffffffff"

// TryRequests sends the store every kind of request that the servers will send, with objects of up to largeBytes. If
// prunes is set, the keys must be allowed to delete. The warnings name the shortcomings with which backups still work.
func TryRequests(ctx context.Context, s Store, prunes bool, largeBytes int) (warnings []string, err error) {
	volumes, err := s.Dirs(ctx, VolumesDir)
	if err != nil {
		return nil, err
	}
	volume := append(volumes, TrialVolume)[0] // prefer an existing volume's directory, because it may belong to another user
	t := &trial{store: s, prunes: prunes}
	if err := t.in(ctx, Join(VolumesDir, volume), t.storeOnce, t.replace, t.storeLarge(largeBytes), t.list); err != nil {
		return nil, err
	}
	for _, dir := range TopDirs {
		if err := t.in(ctx, dir, t.replace, t.list); err != nil {
			return nil, err
		}
	}
	switch err := t.in(ctx, SettingsDir, t.replace, t.list); {
	case IsRefusal(err):
		t.warn(fmt.Sprintf("the projects, the revocations and the audit trail cannot be backed up, because the keys may not use %s/: %v", SettingsDir, err))
	case err != nil:
		return nil, err
	}
	return t.warnings, nil
}
