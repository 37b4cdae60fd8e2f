package dirsync

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// Comes from: the commands that change the projects, and those that bring a volume into a project. Does: agrees on the
// list of projects (rule N9), and checks a new volume against its project's quota (rule N10). Goes to: commit.go.

// ChangeProjects replaces the list of projects by the one that change derives from the newest metadata. It calls change
// more than once. Errors are those of change and of Commit.
func (d *Directory) ChangeProjects(ctx context.Context, force bool, now func() time.Time, change func(*directory.Metadata) ([]directory.Project, error)) error {
	defer d.Lock(ctx, "change the projects")()
	if err := d.CatchUp(ctx, force); err != nil {
		return err
	}
	register := Register[directory.ProjectList]{Directory: d, Force: force, Tell: true}
	_, err := register.Change(ctx, func(t *directory.Metadata) (directory.ProjectList, error) {
		list, err := change(t)
		return t.ProjectList().Next(list, now()), err
	})
	return err
}

// LockQuota is Lock for the commands that make one project grow.
func (d *Directory) LockQuota(ctx context.Context, projectID string) (unlock func()) {
	return d.Lock(ctx, "quota of project "+projectID)
}

// CheckEntering returns a *directory.QuotaError if the project that v enters has no room for it, judged by all that a
// majority has stored. It asks nobody if no quota applies.
func (d *Directory) CheckEntering(ctx context.Context, force bool, v directory.Volume, now func() time.Time) error {
	if p, growth := d.Metadata().Entering(&v); !p.Restricts(growth) {
		return nil
	}
	if err := d.CatchUp(ctx, force); err != nil {
		return err
	}
	return d.Metadata().CheckEntering(v, now())
}

// LockEntering is like CheckEntering, but keeps the project's other commands waiting until unlock is called. The caller
// commits v meanwhile, and then calls CheckEntering.
func (d *Directory) LockEntering(ctx context.Context, force bool, v directory.Volume, now func() time.Time) (unlock func(), err error) {
	p, growth := d.Metadata().Entering(&v)
	if !p.Restricts(growth) {
		return func() {}, nil
	}
	unlock = d.LockQuota(ctx, p.ID)
	if err := d.CheckEntering(ctx, force, v, now); err != nil {
		unlock()
		return nil, err
	}
	return unlock, nil
}

// Reserve makes v, a volume in the state New, count against its project's quota for directory.ClaimKept, or until
// release is called. Other commands so need not wait while the volume is created. Errors are those of CheckEntering.
func (d *Directory) Reserve(ctx context.Context, force bool, v directory.Volume, now func() time.Time) (release func(), err error) {
	if p, growth := d.Metadata().Entering(&v); !p.Restricts(growth) {
		return func() {}, nil
	}
	unlock, err := d.LockEntering(ctx, force, v, now)
	if err != nil {
		return nil, err
	}
	defer unlock()
	earlier, _ := d.Metadata().Volume(v.ID)
	v.Charge = directory.Charge{Version: earlier.Charge.Version + 1, Until: now().Add(directory.ClaimKept).UTC()}
	release = func() {
		ended := v
		ended.Charge = directory.Charge{Version: v.Charge.Version + 1}
		_ = d.Commit(context.WithoutCancel(ctx), true, ended.Entry()) // after an error the reservation lapses
	}
	if err = AsRefusal(d.Commit(ctx, force, v.Entry())); err == nil {
		err = d.CheckEntering(ctx, force, v, now)
	}
	if err != nil {
		release()
		return nil, err
	}
	return release, nil
}
