package dirsync

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// Comes from: the commands that change the projects. Does: agrees on the list of projects (rule N9). Goes to: register.go.

// LockProjects is Lock for all that change the projects.
func (d *Directory) LockProjects(ctx context.Context) (unlock func()) {
	return d.Lock(ctx, "change the projects")
}

// ChangeProjects replaces the list of projects by the one that change derives from the newest metadata. It calls change
// more than once. Errors are those of change and of Commit.
func (d *Directory) ChangeProjects(ctx context.Context, force bool, now func() time.Time, change func(*directory.Metadata) ([]directory.Project, error)) error {
	defer d.LockProjects(ctx)()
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
