package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/front/volumeops"
)

// sectorBytes is the unit of a volume's size.
const sectorBytes = 512

// Import holds the parameters of one import.
type Import struct {
	Admin  *client.Client
	Volume string
	// Create has the options of the new volume. Its SizeBytes may exceed the source's size; 0 means the source's size.
	Create client.CreateRequest
	// Late has the options that are set once the volume is filled.
	Late     client.SetRequest
	Timeout  time.Duration           // bounds each step except the copy; the beginning and the end have two steps each
	Progress func(client.WorkStatus) // is called during the copy; TotalBytes is 0 if unknown
}

// Report describes an import.
type Report struct {
	client.CreateReport
	Source       string  `json:"source"`
	Format       string  `json:"format"`
	Compression  string  `json:"compression,omitempty"`
	Piped        bool    `json:"piped,omitempty"` // the source has no size of its own
	SourceBytes  int64   `json:"source_bytes"`    // the disk's size; 0 in the dry run for a pipe or a compressed raw disk
	WrittenBytes int64   `json:"written_bytes"`   // the bytes written to the volume; blocks of zeroes are skipped
	Seconds      float64 `json:"seconds"`
	Restarted    bool    `json:"restarted,omitempty"` // the import deletes the remains of an earlier, unfinished one
	// SourceWarnings describe the source, such as sectors that clients of the volume do not expect.
	SourceWarnings []string `json:"source_warnings,omitempty"`

	receipt string // of the data
}

// Run imports s, or with Create.DryRun only checks that it could.
func (im *Import) Run(ctx context.Context, s *Source) (r Report, err error) {
	began := time.Now()
	partial := im.Volume + client.PartialSuffix
	r = Report{Source: s.Name, Format: s.Format, Compression: s.Compression, Piped: s.Piped(), SourceBytes: s.SizeBytes}
	defer func() { r.SourceWarnings = s.Warnings }()
	create := im.Create
	if create.SizeBytes != 0 && create.SizeBytes < s.SizeBytes {
		return r, term.Usagef("--size %s: %s has %d bytes", units.Exact(create.SizeBytes), s.Name, s.SizeBytes)
	}
	if err := s.checkSized(create.SizeBytes); err != nil {
		return r, err
	}
	create.SizeBytes = volumeSize(max(create.SizeBytes, s.SizeBytes))
	if create.SizeBytes > units.VolumeMax {
		return r, refused("", "%s has %s, but a volume at most %s", s.Name, units.Bytes(create.SizeBytes), units.Exact(units.VolumeMax))
	}
	begun, err := im.begin(ctx, create)
	r.CreateReport, r.Restarted = begun.CreateReport, begun.Restarted
	if err != nil || create.DryRun {
		return r, err
	}
	if err := im.fill(ctx, s, &r); err != nil {
		return r, incomplete(ctx, err, "the import did not finish", "repeat the command, which starts afresh; or give it up: "+finding.Run("volume remove", partial).Text)
	}
	if err := im.finish(ctx, &r); err != nil {
		return r, incomplete(ctx, err, "all data is in "+partial+", but it may lack its options and its name",
			fmt.Sprintf("check them with `%v`, then: %v", finding.Run("volume show", partial), finding.Run("volume rename", partial, im.Volume)))
	}
	r.Shortfall = strings.ReplaceAll(r.Shortfall, partial, im.Volume)
	r.Volume = im.Volume
	r.Seconds = time.Since(began).Seconds()
	return r, nil
}

// volumeSize returns the size of the smallest volume that holds n bytes.
func volumeSize(n int64) int64 {
	return max(units.VolumeMin, (min(n, units.VolumeMax+1)+sectorBytes-1)/sectorBytes*sectorBytes)
}

// within calls ask, a command of the admin API, with a timeout.
func within[Request, Answer any](ctx context.Context, timeout time.Duration, ask func(context.Context, string, Request) (Answer, error), volume string, q Request) (Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return ask(ctx, volume, q)
}

// incomplete returns the failure of an import that has left a partial volume.
func incomplete(ctx context.Context, err error, what, next string) error {
	if ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("%s: %w", what, &client.CommandError{Text: err.Error(), Code: client.CodeIncomplete}), Next: next}
}

// begin has the server create NAME.partial.
func (im *Import) begin(ctx context.Context, q client.CreateRequest) (volumeops.BeginImportReport, error) {
	return within(ctx, 2*im.Timeout, volumeops.BeginImport.Via(im.Admin), im.Volume, q)
}

// fill copies the source s into NAME.partial, the unfinished volume that r describes.
func (im *Import) fill(ctx context.Context, s *Source, r *Report) error {
	partial := im.Admin.ByID(r.UUID)
	to := destination{reserve: func(end int64) (err error) {
		if end > r.SizeBytes {
			r.SizeBytes = volumeSize(end)
			grow := client.ResizeRequest{SizeBytes: r.SizeBytes, IgnoreSpace: im.Create.IgnoreSpace, NoMajority: im.Create.NoMajority}
			_, err = within(ctx, im.Timeout, partial.Resize, r.Volume, grow)
		}
		return err
	}}
	began := time.Now()
	total := s.DataBytes()
	if s.SizeBytes == 0 {
		total = im.Create.SizeBytes
	}
	to.read = func(done int64) {
		if s.packed != nil {
			done = s.packed.doneBytes.Load()
			total = s.packed.totalBytes
		}
		im.Progress(Work("import", began, done, total))
	}
	send := func(put func(int64, []byte) error) (err error) {
		to.put = put
		r.SourceBytes, err = s.copyTo(to, im.Create.SizeBytes)
		return err
	}
	var written client.ImportReport
	var err error
	if im.Create.IgnoreSpace {
		written, err = partial.Import(ctx, r.Volume, r.UUID, send)
	} else {
		written, err = partial.ImportReserving(ctx, r.Volume, r.UUID, s.DataBytes(), send)
	}
	r.WrittenBytes, r.receipt = written.WrittenBytes, written.Receipt
	return cmp.Or(err, ctx.Err()) // Ctrl-C also ends the writer of a pipe, which looks like the end of the disk
}

// Work describes the progress of a step that began at the given time, with the time left.
func Work(what string, began time.Time, doneBytes, totalBytes int64) client.WorkStatus {
	left := time.Since(began).Seconds() / float64(max(1, doneBytes)) * float64(max(0, totalBytes-doneBytes))
	return client.WorkStatus{What: what, DoneBytes: doneBytes, TotalBytes: totalBytes, LeftSeconds: left}
}

// finish sets the remaining options of the filled volume of r, and renames it.
func (im *Import) finish(ctx context.Context, r *Report) error {
	partial := im.Admin.ByID(r.UUID)
	q := volumeops.FinishImportRequest{SetRequest: im.Late, Receipt: r.receipt, NoMajority: im.Create.NoMajority}
	_, err := within(ctx, 2*im.Timeout, volumeops.FinishImport.Via(partial), r.Volume, q)
	return err
}
