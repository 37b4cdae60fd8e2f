package archive

import (
	"context"
	"errors"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the operator, before relying on an archive. Does: exercises the store as a server would. Goes
// to: the check command.

// FindSecrets checks that the credentials file named in a store's URL, if any, is usable.
func FindSecrets(address string) error {
	u, err := parse(address)
	if err != nil || u.Scheme != "s3" {
		return err
	}
	q, err := optionsOf(u)
	if err != nil || q.Get("credentials") == "" {
		return err
	}
	_, err = (&secrets{path: q.Get("credentials"), profile: q.Get("profile")}).Retrieve()
	return err
}

// largestObject is the size of a log segment that holds the largest record. Only the base of a volume with terabytes of
// data is larger.
const largestObject = record.HeaderSize + record.MaxPayload + 1024

// topDirs are the directories beside volumesDir. A bucket's policy or a directory's owner may treat each differently.
var topDirs = []string{manifestsDir, descriptionsDir, newVolumesDir, successorsDir, heartbeatsDir}

// trialVolume is the directory in which Try works if the archive has no volume yet. Readers take it for a volume that
// was deleted.
const trialVolume = "ffffffffffffffffffffffffffffffff"

// Try sends the store every kind of request that the servers will send, and checks that the key opens the existing
// volumes. It leaves nothing behind if the keys may delete, which they must if prunes is set. The warnings name the
// shortcomings with which backups still work.
func Try(ctx context.Context, s Store, k Key, prunes bool) (warnings []string, err error) {
	return try(ctx, s, k, prunes, largestObject)
}

func try(ctx context.Context, s Store, k Key, prunes bool, largeBytes int) (warnings []string, err error) {
	warnings, err = TryRequests(ctx, s, prunes, largeBytes)
	if err != nil {
		return nil, err
	}
	c, err := ReadCatalog(ctx, s, k)
	if err == nil && errors.Is(c.Damage, ErrKey) {
		err = c.Damage
	}
	return warnings, err
}

// TryRequests sends the store every kind of request that the servers will send, with objects of up to largeBytes. If
// prunes is set, the keys must be allowed to delete. The warnings name the shortcomings with which backups still work.
func TryRequests(ctx context.Context, s Store, prunes bool, largeBytes int) (warnings []string, err error) {
	volumes, err := s.Dirs(ctx, volumesDir)
	if err != nil {
		return nil, err
	}
	volume := append(volumes, trialVolume)[0] // prefer an existing volume's directory, because it may belong to another user
	t := &trial{store: s, prunes: prunes}
	if err := t.in(ctx, join(volumesDir, volume), t.storeOnce, t.replace, t.storeLarge(largeBytes), t.list); err != nil {
		return nil, err
	}
	for _, dir := range topDirs {
		if err := t.in(ctx, dir, t.replace, t.list); err != nil {
			return nil, err
		}
	}
	return t.warnings, nil
}
