package docker

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/docker/go-plugins-helpers/volume"
	"golang.org/x/sys/unix"
)

const (
	// sizeMin leaves space for ext4's journal.
	sizeMin = 16 << 20
	// copyBytes is the largest write with which a new file system is copied to its volume.
	copyBytes  = 4 << 20
	blockBytes = 4096
)

// allowed selects the volume options that the plugin accepts. It excludes shared, because one host mounts ext4 at a
// time, and image.
var allowed = option.Except(option.Shared, option.Image)

// createOptions holds the size and the options that `docker volume create` asks for.
type createOptions struct {
	sizeBytes int64 // 0 if no size is given
	option.Input
}

func parseOptions(options map[string]string) (w createOptions, err error) {
	for _, key := range slices.Sorted(maps.Keys(options)) {
		switch o, value := option.Find(key), options[key]; {
		case strings.EqualFold(key, "size"):
			w.sizeBytes, err = units.ParseSize(value)
			if err == nil && w.sizeBytes < sizeMin {
				err = fmt.Errorf("size %q: want at least %s", value, units.Exact(sizeMin))
			}
		case o == nil:
			names := append([]string{"size"}, option.Names(allowed)...)
			return w, fmt.Errorf("unknown option %q%s; the options are %s", key, term.DidYouMean(key, names), strings.Join(names, ", "))
		case !allowed(o):
			err = fmt.Errorf("%s does not apply: the plugin creates the volume's ext4, which one host mounts at a time", o.Name)
		case value != "":
			err = w.Add(key, value)
		}
		if err != nil {
			return w, fmt.Errorf("option %w", err)
		}
	}
	return w, w.Values.CheckMembers()
}

// Create succeeds if the volume exists, so that every host can run the same command.
func (p *plugin) Create(ctx context.Context, r *volume.CreateRequest) error {
	return p.request(ctx, "create", r.Name, changeWait, func(ctx context.Context) error {
		w, err := parseOptions(r.Options)
		if err != nil {
			return err
		}
		for _, warning := range w.Warnings { // only logged, because Docker's protocol cannot return warnings
			p.Log.Warn("an option may be mistyped", "volume", Prefix+r.Name, "warning", warning)
		}
		return p.withLock(ctx, r.Name, func(*slot) error { return p.createMissing(ctx, r.Name, &w) })
	})
}

func (p *plugin) createMissing(ctx context.Context, name string, w *createOptions) error {
	// Set some options only after formatting, because low rate limits could make the formatting outlast the request,
	// and a snapshot of an empty volume is of no use.
	now, later := w.Values.Split(option.IsEarly)
	q := client.CreateRequest{SizeBytes: w.sizeBytes}
	option.Fill(&q, now)
	v, err := p.find(ctx, name)
	switch {
	case err == nil && q.SizeBytes > v.SizeBytes:
		return fmt.Errorf("the volume exists with %s; to enlarge it: %v", units.Exact(v.SizeBytes), finding.Run("volume resize", v.Name, units.Exact(q.SizeBytes)))
	case !errors.Is(err, errNoVolume):
		return err
	case q.SizeBytes == 0:
		return fmt.Errorf("a new volume needs a size: docker volume create -d blockrepl -o size=10GiB %s", name)
	}
	if err := p.checkNotHidden(ctx, cmp.Or(q.Copies, copiesDefault)); err != nil {
		return err
	}
	if err := p.create(ctx, name, q, later); err != nil {
		return err
	}
	p.seen.change(func(uuids map[string]string) { uuids[name] = "" })
	_, _ = p.learnOf(ctx, name, "") // if this fails, the next poll finds the volume's uuid
	return nil
}

// create formats a volume under a scratch name that only this host uses, and then renames it, so that no host ever sees
// a half-made volume. The cluster refuses the final name if another volume has it, even an unreachable one.
func (p *plugin) create(ctx context.Context, name string, q client.CreateRequest, later option.Values) error {
	list, err := p.Admin.Projects(ctx)
	if err != nil {
		return err
	}
	scratch := scratchName(p.state.id, name, list.Projects)
	if err := p.discard(ctx, scratch); err != nil { // a crash may have left a volume with the scratch name
		return err
	}
	made, err := p.Admin.Create(ctx, scratch, q)
	if err != nil {
		return explainName(err, name, list.Projects)
	}
	err = p.format(ctx, scratch, q.SizeBytes)
	if err == nil && len(later) > 0 {
		_, err = p.Admin.ByID(made.UUID).Set(ctx, scratch, later.SetOnNew())
	}
	if err == nil {
		// Retry the rename while no volume has the name, because the cluster also refuses a name that another host is
		// just taking, and that host may yet fail.
		err = retryBriefly(ctx, func() (again bool, err error) {
			if _, err = p.Admin.ByID(made.UUID).Rename(ctx, scratch, client.RenameRequest{To: Prefix + name}); err == nil {
				return false, nil
			}
			_, lookErr := lookUp(ctx, p.Admin, name)
			return errors.Is(lookErr, errNoVolume), err
		})
	}
	if err == nil {
		p.Log.Info("volume created", "volume", Prefix+name, "size", units.Exact(q.SizeBytes))
		return nil
	}
	ctx, cancel := context.WithTimeout(p.ctx, queryWait)
	defer cancel()
	if _, lookErr := lookUp(ctx, p.Admin, name); lookErr == nil {
		err = nil // another host was faster, or only the reply was lost
	}
	return errors.Join(err, p.discard(ctx, scratch))
}

// discard removes a scratch volume, if it exists.
func (p *plugin) discard(ctx context.Context, scratch string) error {
	list, err := p.Admin.VolumesOf(ctx, scratch)
	// Remove the volume only if the list shows it under the scratch name, because a renamed volume still answers to its
	// old name for a while.
	i := slices.IndexFunc(list.Volumes, func(v client.VolumeLine) bool { return v.Name == scratch })
	if err != nil || i < 0 {
		return err
	}
	admin := p.Admin.ByID(list.Volumes[i].UUID)
	// Try without force first, because an operator may not override a check.
	err = removeSoon(ctx, admin, scratch)
	if err != nil {
		if _, forceErr := admin.Remove(ctx, scratch, client.RemoveRequest{Disconnect: true, NoMajority: true, AsPlatform: true}); forceErr == nil {
			return nil
		}
	}
	return err
}

// format makes the file system in a sparse file in memory, and copies its data to the new, empty volume.
func (p *plugin) format(ctx context.Context, scratch string, sizeBytes int64) error {
	fd, err := unix.MemfdCreate("ext4", unix.MFD_CLOEXEC)
	if err != nil {
		return fmt.Errorf("make a file in memory: %w", err)
	}
	image := os.NewFile(uintptr(fd), "ext4")
	defer image.Close()
	if err := image.Truncate(sizeBytes); err != nil {
		return err
	}
	if err := makeExt4(ctx, image); err != nil {
		return err
	}
	disk, err := (&client.Opener{Client: p.host}).Open(ctx, scratch, p.NBD)
	if err != nil {
		return err
	}
	defer disk.Close()
	return copyImage(disk.WithContext(ctx), image)
}

// makeExt4 formats image as ext4, with ownerFile in its root. That file will name the host that has the volume mounted.
func makeExt4(ctx context.Context, image *os.File) error {
	root, err := os.MkdirTemp("", "blockrepl-docker-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(root)
	if err := os.WriteFile(filepath.Join(root, ownerFile), encodeOwner("", ""), 0o400); err != nil {
		return err
	}
	// "-T default" gives a small volume the layout of a large one, since it may grow.
	mkfs := exec.CommandContext(ctx, "mkfs.ext4", "-q", "-F", "-T", "default", "-b", strconv.Itoa(blockBytes), "-m", "0",
		"-E", "lazy_journal_init=1", "-d", root, "/proc/self/fd/3")
	mkfs.ExtraFiles = []*os.File{image}
	return runTool(mkfs)
}

// copyImage copies a new file system without its holes, and adds the pointer to the owner sector.
func copyImage(to io.WriterAt, image *os.File) error {
	buffer := make([]byte, copyBytes)
	ownerAt := int64(0)
	for off := int64(0); ; {
		start, err := image.Seek(off, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			break
		} else if err != nil {
			return err
		}
		if off, err = image.Seek(start, unix.SEEK_HOLE); err != nil {
			return err
		}
		off = min(off, start+copyBytes)
		data := buffer[:off-start]
		if _, err := image.ReadAt(data, start); err != nil {
			return err
		}
		if i := bytes.Index(data, []byte(ownerHeading)); i >= 0 {
			ownerAt = start + int64(i)
		}
		if _, err := to.WriteAt(data, start); err != nil {
			return err
		}
	}
	if ownerAt == 0 || ownerAt%blockBytes != 0 {
		return fmt.Errorf("mkfs.ext4 gave the file %s no block of its own; see /etc/mke2fs.conf", ownerFile)
	}
	_, err := to.WriteAt(encodePointer(ownerAt), pointerAt)
	return err
}

// runTool runs a program of e2fsprogs, and adds its output to an error.
func runTool(cmd *exec.Cmd) error {
	out, err := cmd.CombinedOutput()
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return fmt.Errorf("%w; install e2fsprogs", err)
	case err != nil:
		return fmt.Errorf("%s: %w: %s", cmd.Args[0], err, bytes.TrimSpace(out))
	}
	return nil
}
