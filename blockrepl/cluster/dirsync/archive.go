package dirsync

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// Comes from: the commands that change the cluster's archive setting. Does: agrees on the setting. Goes to: commit.go.

// ChangeArchive replaces the archive setting was by next, and returns the new version. It refuses with ErrOvertaken if
// was is no longer the newest setting. Other errors are those of Commit.
func (d *Directory) ChangeArchive(ctx context.Context, force bool, was *directory.Archive, next directory.Archive) (version uint64, err error) {
	known := d.Metadata().Archive()
	ballot := directory.Ballot{Number: max(known.Promised.Number, known.Version) + 1, Token: d.opt.Rand()}
	if err := d.Commit(ctx, force, directory.Archive{Promised: ballot}.Entry()); err != nil {
		return 0, AsRefusal(err)
	}
	if d.Metadata().Archive().Ballot() != was.Ballot() {
		return 0, ErrOvertaken
	}
	next.Promised = ballot
	next.Version = ballot.Number
	next.Token = ballot.Token
	return next.Version, d.commitPromised(ctx, force, next.Entry())
}
