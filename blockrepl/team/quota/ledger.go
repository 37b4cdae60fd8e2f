package quota

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// Ledger checks the volumes that enter a project against its quota. It implements lifecycle.Admission. All its state
// is in the directory.
type Ledger struct {
	Directory *dirsync.Directory
	Now       func() time.Time // the cluster's clock
}

// CheckRoom is like CheckEntering, but judges by t alone.
func (l Ledger) CheckRoom(t *directory.Metadata, v directory.Volume) error {
	return checkRoom(t, v, l.Now())
}

// Lock is Directory.Lock for the commands that make one project grow.
func (l Ledger) Lock(ctx context.Context, projectID string) (unlock func()) {
	return l.Directory.Lock(ctx, "quota of project "+projectID)
}

// CheckEntering returns a *directory.QuotaError if the project that v enters has no room for it, judged by all that a
// majority has stored. It asks nobody if no quota applies.
func (l Ledger) CheckEntering(ctx context.Context, force bool, v directory.Volume) error {
	if p, growth := entering(l.Directory.Metadata(), &v); !Restricts(p, growth) || IsExempt(ctx, l.Directory.Metadata(), p) {
		return nil
	}
	if err := l.Directory.CatchUp(ctx, force); err != nil {
		return err
	}
	return l.CheckRoom(l.Directory.Metadata(), v)
}

// LockEntering is like CheckEntering, but keeps the project's other commands waiting until unlock is called. The caller
// commits v meanwhile, and then calls CheckEntering.
func (l Ledger) LockEntering(ctx context.Context, force bool, v directory.Volume) (unlock func(), err error) {
	p, growth := entering(l.Directory.Metadata(), &v)
	if !Restricts(p, growth) {
		return func() {}, nil
	}
	unlock = l.Lock(ctx, p.ID)
	if err := l.CheckEntering(ctx, force, v); err != nil {
		unlock()
		return nil, err
	}
	return unlock, nil
}

// Reserve makes v, a volume in the state New, count against its project's quota for directory.ClaimKept, or until
// release is called. Other commands so need not wait while the volume is created. Errors are those of CheckEntering.
func (l Ledger) Reserve(ctx context.Context, force bool, v directory.Volume) (release func(), err error) {
	if p, growth := entering(l.Directory.Metadata(), &v); !Restricts(p, growth) {
		return func() {}, nil
	}
	unlock, err := l.LockEntering(ctx, force, v)
	if err != nil {
		return nil, err
	}
	defer unlock()
	earlier, _ := l.Directory.Metadata().Volume(v.ID)
	v.Charge = directory.Charge{Version: earlier.Charge.Version + 1, Until: l.Now().Add(directory.ClaimKept).UTC()}
	release = func() {
		ended := v
		ended.Charge = directory.Charge{Version: v.Charge.Version + 1}
		_ = l.Directory.Commit(context.WithoutCancel(ctx), true, ended.Entry()) // after an error the reservation lapses
	}
	if err = dirsync.AsRefusal(l.Directory.Commit(ctx, force, v.Entry())); err == nil {
		err = l.CheckEntering(ctx, force, v)
	}
	if err != nil {
		release()
		return nil, err
	}
	return release, nil
}
