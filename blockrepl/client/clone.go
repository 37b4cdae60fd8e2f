package client

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
)

// PartialSuffix is appended to the name of a clone until it is complete.
const PartialSuffix = ".partial"

// CloneRequest is the body of POST /v1/volumes/{name}/clones.
type CloneRequest struct {
	At string `json:"at"` // a snapshot or moment; see VolumeSnapshots.Find
	To string `json:"to"` // required: the new volume's name
	// SizeBytes, unless it is 0, is the clone's size. It must be at least that of the snapshot, and the rest reads as zeroes.
	SizeBytes int64 `json:"size_bytes,omitempty"`
	// AtSeq, unless it is 0, is the sequence number of the snapshot that a dry run has shown. The clone is refused if At
	// means another state by now.
	AtSeq uint64 `json:"at_seq,omitempty"`
	// Servers, Witnesses and Async name the servers that get a copy of the clone, only a vote, or an asynchronous copy.
	// They default to those of the source.
	Servers   []string `json:"servers,omitempty"`
	Witnesses []string `json:"witnesses,omitempty"`
	Async     []string `json:"async,omitempty"`
	// IgnoreSpace skips the check for space, and NoMajority the check for a majority of the servers.
	IgnoreSpace bool `json:"ignore_space,omitempty"`
	NoMajority  bool `json:"no_majority,omitempty"`
	// Copies, Tags and Apart make the cluster choose the clone's servers anew, as in CreateRequest. Any of the three
	// that is unset takes the source's value.
	Copies int      `json:"copies,omitempty"`
	Tags   []string `json:"tags,omitempty"`
	Apart  string   `json:"apart,omitempty"`
	// Local is set by the server that runs the clone, not by callers. It allows each of the source's servers to make
	// the clone from its own copy.
	Local bool `json:"local,omitempty"`
	// HistorySeconds is how long every past moment of the clone stays available. 0 disables history, and nil selects
	// the source's value.
	HistorySeconds *int64 `json:"history_seconds,omitempty"`
	// Options holds the other options in which the clone differs from its source, named and spelled as in
	// docs/volumes/options.md.
	Options map[string]string `json:"options,omitempty"`
	// DryRun runs the checks and changes nothing.
	DryRun bool `json:"dry_run,omitempty"`
}

// CloneReport describes a clone.
type CloneReport struct {
	Volume   string   `json:"volume"`   // the clone's name
	Source   string   `json:"source"`   // the name of the volume that is cloned
	Snapshot Snapshot `json:"bookmark"` // the snapshot or moment that the clone starts from
	// UUID identifies the clone, and SourceUUID its source.
	UUID       string `json:"uuid,omitempty"`
	SourceUUID string `json:"source_uuid,omitempty"`
	// Partial is the volume's temporary name, or "" once the clone is complete.
	Partial string `json:"partial,omitempty"`
	// Servers lists the servers that hold a copy of the clone.
	Servers []string `json:"servers"`
	// HistorySeconds is the length of the new volume's history; 0 means off.
	HistorySeconds int64 `json:"history_seconds,omitempty"`
	// Warning names a disk that is heavily overcommitted, or is "".
	Warning string `json:"warning,omitempty"`
	Degraded
}

// FillRequest asks a server to copy one range of a snapshot into an unfinished clone.
type FillRequest struct {
	Source string `json:"source"` // the volume that is cloned
	Seq    uint64 `json:"seq"`    // the snapshot's sequence number
	// Servers lists the servers that can read the source volume as of Seq.
	Servers []string `json:"servers"`
	Offset  int64    `json:"offset"` // the first byte to copy
	// Job is set by the server that runs the clone. It names the clone's reservation, which then identifies the source.
	Job string `json:"job,omitempty"`
}

// FillReport answers a FillRequest. All bytes below Next have been copied.
type FillReport struct {
	Next int64 `json:"next"` // the offset for the next request
}

// CloneError reports an unfinished clone. Repeat Clone to resume it, or remove the volume Partial to abandon it.
type CloneError struct {
	Partial string
	Copied  bool // all data was copied, and only the final rename failed
	Err     error
}

// Error names the volume and the reason.
func (e *CloneError) Error() string {
	if e.Partial == "" { // the clone has its name, and lacks only its size or some options
		return e.Err.Error()
	}
	if e.Copied {
		return fmt.Sprintf("all data of the clone is copied, but %s cannot be renamed: %v", e.Partial, e.Err)
	}
	return fmt.Sprintf("volume %s is not whole: %v", e.Partial, e.Err)
}

// Unwrap returns the reason.
func (e *CloneError) Unwrap() error { return e.Err }

// CloneUpdate is one line of the streamed answer to POST /v1/volumes/{name}/clones?wait, which runs the whole clone.
// Every line but the last reports progress in Work.
type CloneUpdate struct {
	CloneReport
	Work    *WorkStatus   `json:"work,omitempty"`    // the progress; absent from the last line
	Failure *CommandError `json:"failure,omitempty"` // why the clone has failed; only in the last line
	Copied  bool          `json:"copied,omitempty"`  // all data was copied, and only the clone's final rename failed
}

// Clone creates a volume with the content of a snapshot, and returns when the volume is ready for use. Until then its
// name is q.To plus PartialSuffix. progress, if not nil, is called every few seconds. Canceling ctx stops the copy. The
// server refuses while another clone to that name is running, or if the partial volume holds other content. The
// finished clone may have a different UUID from the partial volume.
func (c *Client) Clone(ctx context.Context, volume string, q CloneRequest, progress func(WorkStatus)) (r CloneReport, err error) {
	request, err := json.Marshal(q)
	if err != nil {
		return r, fmt.Errorf("encode request: %w", err)
	}
	body, err := c.open(ctx, http.MethodPost, volumePath(volume, "clones?wait"), bytes.NewReader(request))
	if err != nil {
		return r, err
	}
	defer body.Close()
	lines := bufio.NewScanner(body) // bounds the length of a line
	for lines.Scan() && lines.Err() == nil {
		var u CloneUpdate
		if err := c.decode("clone", bytes.NewReader(lines.Bytes()), &u); err != nil {
			return r, err
		}
		// A failure that leaves no partial volume comes as a bare CommandError.
		if e := new(CommandError); json.Unmarshal(lines.Bytes(), e) == nil && e.Text != "" {
			return r, &CloneError{q.To + PartialSuffix, false, e}
		}
		r = u.CloneReport
		switch {
		case u.Failure != nil && r.Partial == "": // no partial volume to resume, because another volume has its name now
			return r, u.Failure
		case u.Failure != nil:
			return r, &CloneError{r.Partial, u.Copied, u.Failure}
		case u.Work == nil:
			return r, nil
		case progress != nil:
			progress(*u.Work)
		}
	}
	lost := &NoAnswerError{Addr: c.addr, Command: true, Err: cmp.Or(ctx.Err(), lines.Err(), io.ErrUnexpectedEOF)}
	return r, &CloneError{q.To + PartialSuffix, false, lost}
}
