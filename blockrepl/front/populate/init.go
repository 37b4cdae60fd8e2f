package populate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the init command, and package restorer. Does: loads initial content into a volume that
// no client has used. Goes to: the image if the volume has not been created yet; otherwise a
// writer, since a single server creates its volumes empty at its first start.

// initStep is how much of a file is copied at a time, in bytes.
const initStep = 4 << 20

// Init carries out the command `volume init`, which gives a volume that no client has used its initial content.
func Init(ctx context.Context, s *server.Server, v *volume.Volume, q client.InitRequest) (client.InitReport, error) {
	if q.Content == client.InitKeep && !q.Raw {
		if err := checkRawImage(ctx, v); err != nil {
			return client.InitReport{}, err
		}
	}
	if q.DryRun {
		return planInit(ctx, v, q)
	}
	return v.Init(ctx, q.Content, loader{v: v, open: func() (*Source, error) {
		src, size, err := openSource(v, q.From, q.Raw)
		if err != nil {
			return nil, err
		}
		return &Source{From: q.From, close: src.Close, Copy: func(ctx context.Context, put func(image.Change) error, _ func() error) error {
			space := s.Storage().NewFill(v.UUID(), storage.CopiesInSync(v), NeedOf(q.IgnoreSpace))
			defer space.Release(ctx)
			written := int64(0)
			return copySource(ctx, v, src, size, func(c image.Change) error {
				written += c.Len
				if err := space.Cover(ctx, written, size); err != nil {
					return overcommit.WithAdvice(err)
				}
				return put(c)
			})
		}}, nil
	}})
}

// planInit is the dry run of Init. It makes the checks of Init and of its loader, and changes nothing.
func planInit(ctx context.Context, v *volume.Volume, q client.InitRequest) (client.InitReport, error) {
	r, err := v.PlanInit(ctx, q.Content)
	if err != nil || q.Content != client.InitCopy {
		return r, err
	}
	src, _, err := openSource(v, q.From, q.Raw)
	if err != nil {
		return r, err
	}
	defer src.Close()
	if !r.Existed {
		return r, nil
	}
	table, err := CheckOverwrite(ctx, v)
	if err != nil {
		return r, err
	}
	return r, checkNoJob(v, table)
}

// checkNoJob refuses an init of a volume that holds a clone or an unfinished restore.
func checkNoJob(v *volume.Volume, table WriterGenerations) error {
	if owner := table.Owner(); isClone(v, table) || owner != nil && (owner.Kind != writers.JobRestore || !owner.Done) {
		return refuseOverwrite("holds a clone or an unfinished restore")
	}
	return nil
}

// Source is an open file or archive to load.
type Source struct {
	From string // names the source in messages
	// Copy calls put with the non-zero data. Later changes overwrite earlier ones. put must not retain the
	// data. flush makes the changes so far durable; it is nil where an interrupted load cannot be resumed.
	Copy    func(ctx context.Context, put func(image.Change) error, flush func() error) error
	close   func() error // may be nil
	Resumes bool         // Copy continues an earlier attempt instead of starting from an empty volume; the reserve of Load may set it
}

func (c *Source) end() {
	if c.close != nil {
		_ = c.close() // the source was only read, so the error does not matter
	}
}

// Load copies src into v for a job. If v exists already, it first calls reserve, which makes the job the owner of v
// and returns the job's id.
func Load(ctx context.Context, v *volume.Volume, src *Source, reserve func(context.Context) (string, error)) error {
	_, err := v.Init(ctx, client.InitCopy, loader{v, func() (*Source, error) { return src, nil }, reserve})
	return err
}

// loader copies the content of a file or an archive into a volume, for an init or a restore. It implements
// volume.Loader.
type loader struct {
	v    *volume.Volume
	open func() (*Source, error)
	// reserve, if set, makes a restore the owner of an existing volume, and returns the id of its job.
	reserve func(context.Context) (string, error)
}

func (l loader) LoadImage(ctx context.Context, img *image.Image) error {
	c, err := l.open()
	if err != nil {
		return err
	}
	defer c.end()
	if err := img.ZeroAll(ctx, nil); err != nil {
		return Incomplete(l.v, err)
	}
	return Incomplete(l.v, c.Copy(ctx, func(change image.Change) error {
		return l.v.Share.Populate.Do(ctx, int64(len(change.Data)), func() error { return img.Apply([]image.Change{change}) })
	}, nil))
}

// Incomplete wraps an error that occurred after the first write, to warn that the volume holds only a part of the
// content. It returns nil for nil.
func Incomplete(v *volume.Volume, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: volume %s holds only a part of the content, so do not use it: %w", replica.ErrIncomplete, v.Name(), err)
}

func (l loader) LoadVolume(ctx context.Context) error {
	c, err := l.open()
	if err != nil {
		return err
	}
	defer c.end()
	conn, job, err := l.attach(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	w := &writer{conn: conn}
	if !c.Resumes { // the trim discards the content of an earlier attempt
		if err := cmp.Or(w.submit(ctx, volume.OpTrim, 0, conn.Size(), nil), w.flush()); err != nil {
			return Incomplete(l.v, fmt.Errorf("init from %s: %w", c.From, err))
		}
	}
	err = c.Copy(ctx, func(change image.Change) error {
		if err := w.change(ctx, change); err != nil {
			return fmt.Errorf("init from %s: write before byte %d: %w; run it again", c.From, change.Off, err)
		}
		return nil
	}, w.flush)
	if last := w.flush(); err == nil && last != nil {
		err = fmt.Errorf("init from %s: write: %w; run it again", c.From, last)
	}
	if err != nil {
		return Incomplete(l.v, err)
	}
	if job == "" {
		if err := endLoad(ctx, l.v, conn); err != nil {
			return fmt.Errorf("%w: volume %s has the content of %s, but may count as unfinished; run the command again: %w", replica.ErrIncomplete, l.v.Name(), c.From, err)
		}
	}
	if err = conn.Close(); err == nil && job != "" {
		return LastStepFailed(l.v, Complete(ctx, l.v, job))
	}
	l.v.AwaitRelease(ctx)
	return LastStepFailed(l.v, err)
}

// LastStepFailed wraps an error that occurred after all content for v was written, because a refusal would tell the
// client that nothing has changed. It returns nil for nil.
func LastStepFailed(v *volume.Volume, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: the content for volume %s was written, but the last step has failed: %w", replica.ErrIncomplete, v.Name(), err)
}

// attach connects to the volume as its writer, unless the volume holds data that would be lost. job is the id of the
// restore's job, or "" for an init.
func (l loader) attach(ctx context.Context) (conn *volume.Conn, job string, err error) {
	table, err := CheckOverwrite(ctx, l.v)
	if err != nil {
		return nil, "", err
	}
	if l.reserve == nil {
		if err := checkNoJob(l.v, table); err != nil {
			return nil, "", err
		}
		if err := beginLoad(ctx, l.v, table); err != nil {
			return nil, "", err
		}
		conn, err = l.v.AttachSelf(ctx, volume.InitIdentity, 0, table.fence())
		return conn, "", Incomplete(l.v, err)
	}
	if job, err = l.reserve(ctx); err != nil {
		return nil, "", err
	}
	conn, err = AttachJob(ctx, l.v, job)
	return conn, job, err
}

// AttachJob connects the restore job with that id to v as its writer, provided that the job still owns v.
func AttachJob(ctx context.Context, v *volume.Volume, job string) (*volume.Conn, error) {
	table, err := v.Writers(ctx)
	if err != nil {
		return nil, err
	}
	owner, err := OwnedBy(v, table, job)
	if err != nil {
		return nil, err
	}
	return v.AttachSelf(ctx, volume.InitIdentity, uint64(owner.Gen), WriterGenerations(table).fence())
}

// beginLoad commits the mark (control record) that declares the volume's content unfinished until endLoad. The mark is
// refused if anybody has attached since the caller read table, because it would then declare that client's writes
// unfinished.
func beginLoad(ctx context.Context, v *volume.Volume, table WriterGenerations) error {
	precondition, err := v.Confirm(ctx)
	if err != nil {
		return err
	}
	now, err := v.Writers(ctx)
	if err != nil {
		return err
	}
	if !maps.Equal(now, table) {
		return refuseOverwrite("another command or a client has just attached to it")
	}
	precondition.Unused = true
	return v.CommitChecked(ctx, writers.BeginLoad(), &precondition)
}

// endLoad commits the mark (control record) that declares the volume's content complete, after an init has written it
// through conn.
func endLoad(ctx context.Context, v *volume.Volume, conn *volume.Conn) error {
	gen, err := conn.Generation(ctx)
	if err == nil && gen == 0 {
		err = volume.ErrAborted
	}
	if err != nil {
		return err
	}
	return v.CommitChecked(ctx, writers.EndLoad(gen), nil)
}

// CheckOverwrite rejects a volume that holds a client's data. Otherwise it returns the identities that have attached to
// the volume. The data of an earlier init may be overwritten, because that init may have been interrupted or used the
// wrong file.
func CheckOverwrite(ctx context.Context, v *volume.Volume) (table WriterGenerations, err error) {
	conn, err := v.ConnectSelf(ctx, volume.InitIdentity)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if table, err = v.Writers(ctx); err != nil {
		return nil, err
	}
	if name := table.Client(); name != "" {
		return nil, refuseOverwrite(fmt.Sprintf("client %q has written to it", name))
	}
	if len(table) > 0 || IsRestoredFromStagingImages(v, table) {
		return table, nil
	}
	empty, err := conn.IsZero(ctx)
	if err == nil && !empty {
		err = refuseOverwrite("it was created with content")
	}
	return table, err
}

func refuseOverwrite(why string) error {
	return fmt.Errorf("%w: the volume exists, and %s; give the file a volume of its own", replica.ErrRefused, why)
}

// openSource opens the file or device to copy, and returns its size in bytes. Unless raw is set, it refuses a container
// format such as qcow2.
func openSource(v *volume.Volume, path string, raw bool) (src *os.File, size int64, err error) {
	limit, err := v.ImageSize()
	if err != nil {
		return nil, 0, err
	}
	if st, err := os.Stat(path); err != nil {
		return nil, 0, fmt.Errorf("init from: %w", err)
	} else if m := st.Mode(); !m.IsRegular() && m&(fs.ModeDevice|fs.ModeCharDevice) != fs.ModeDevice {
		return nil, 0, fmt.Errorf("%w: %s is neither a regular file nor a block device", replica.ErrRefused, path)
	}
	if src, err = os.Open(path); err != nil {
		return nil, 0, fmt.Errorf("init from: %w", err)
	}
	same, err := isImage(v, src)
	if err == nil && !same {
		size, err = src.Seek(0, io.SeekEnd) // also works for devices
	}
	var container error
	if !raw {
		container = checkRaw(src)
	}
	switch {
	case err != nil:
		err = fmt.Errorf("init from %s: %w", path, err)
	case same:
		err = fmt.Errorf("%w: %s is the image itself, which would be zeroed first; content %q keeps what the image holds", replica.ErrRefused, path, client.InitKeep)
	case container != nil:
		err = container
	case size > limit:
		err = fmt.Errorf("%w: %s has %d bytes, the volume %d", server.ErrBadRequest, path, size, limit)
	default:
		return src, size, nil
	}
	return nil, 0, errors.Join(err, src.Close())
}

// copySource calls put with the non-zero blocks of src. It does not read the holes of a file.
func copySource(ctx context.Context, v *volume.Volume, src *os.File, size int64, put func(image.Change) error) error {
	w := v.BeginWork("init", size)
	defer w.End()
	buf := make([]byte, initStep)
	for data := nextData(src, 0, size); data.Len() > 0; {
		off := data.Lo
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("init from %s: stopped at byte %d: %w", src.Name(), off, err)
		}
		n, err := src.ReadAt(buf[:min(initStep, data.Len())], off)
		if err != nil && !errors.Is(err, io.EOF) || n == 0 {
			return fmt.Errorf("init from %s: read at byte %d: %w", src.Name(), off, errors.Join(err, io.ErrUnexpectedEOF))
		}
		for _, c := range image.Writes(buf[:n], off, false) {
			if err := put(c); err != nil {
				return err
			}
		}
		data.Lo += int64(n)
		w.Reach(data.Lo)
		if data.Len() == 0 {
			data = nextData(src, data.Hi, size)
		}
	}
	return nil
}

// nextData returns the first range of src at or after off that is not a hole, or an empty range. If the system cannot
// find holes, the rest of the file counts as data. The last sector always counts as data, so that reading it fails if
// the file has shrunk meanwhile.
func nextData(src *os.File, off, size int64) record.Extent {
	const sector = 512
	lo, err := src.Seek(off, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) {
		return record.Extent{Lo: max(off, (size-1)&^(sector-1)), Hi: size}
	}
	hi, holeErr := src.Seek(lo, unix.SEEK_HOLE)
	if err != nil || holeErr != nil || lo < off || hi <= lo {
		return record.Extent{Lo: off, Hi: size}
	}
	return record.Extent{Lo: min(lo, size), Hi: min(hi, size)}
}

// isImage reports whether an open file is the volume's image, under whatever name.
func isImage(v *volume.Volume, f *os.File) (bool, error) {
	a, err := f.Stat()
	if err != nil {
		return false, err
	}
	b, err := os.Stat(v.Local().Image)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil // Options.OpenImage supplied an image without a file
	}
	if err != nil {
		return false, err
	}
	x := a.Sys().(*syscall.Stat_t)
	y := b.Sys().(*syscall.Stat_t)
	device := x.Mode&syscall.S_IFMT == syscall.S_IFBLK && y.Mode&syscall.S_IFMT == syscall.S_IFBLK
	return os.SameFile(a, b) || device && x.Rdev == y.Rdev, nil
}
