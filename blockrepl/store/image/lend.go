package image

import (
	"io"
	"os"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a snapshot that saves old contents. Does: opens the image's file as a source of reflinks. Goes to: the
// journal, whose packed file then shares the blocks.

// Lend returns the image's file, so that the caller of Apply can reflink the extents, at least one, into a file on the
// given file system. It returns nil if the caller must copy them. The caller passes the result to EndLoan.
func (im *Image) Lend(extents []record.Extent, fileSystem uint64) io.ReaderAt {
	if slices.ContainsFunc(extents, im.bad.near) {
		return nil // a read may get the bytes of a bad sector from the page cache, but a reflink would get that sector
	}
	if d, ok := im.bare().(*plain); ok && im.Reflinks() && !im.Moving() {
		return d.f // a Reflinker, which has neither a descriptor nor a page cache
	}
	var f *os.File
	_ = im.before(extents[0].Lo, extents[0].Len(), func() (err error) { // after an error f is nil
		if d := im.regularFile(); d != nil && d.fileSystem == fileSystem && im.Reflinks() && !im.Moving() {
			f, err = im.reopen(d, os.O_RDONLY)
		}
		return err
	})
	if f == nil {
		return nil
	}
	fd := int(f.Fd())
	for _, x := range extents {
		if im.await(func() error { return im.writeOutSecond(fd, x) }) != nil {
			im.closeSecond(f)
			return nil
		}
	}
	return f
}

// writeOutSecond is writeOut for a descriptor from reopen. After a failure nothing may be lent any more, because only
// the page cache has the right bytes, and a descriptor that is opened later does not see the failure. The image's own
// descriptor does, so the next Sync fails.
func (im *Image) writeOutSecond(fd int, x record.Extent) error {
	err := writeOut(fd, x)
	if err != nil {
		im.reflinks.on.Store(false)
	}
	return err
}

// EndLoan closes a result of Lend, which may be nil.
func (im *Image) EndLoan(lent io.ReaderAt) {
	if f, ok := lent.(*os.File); ok {
		im.closeSecond(f)
	}
}
