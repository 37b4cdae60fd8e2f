package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
)

// RestoreBackupReport is the output of `blockrepl backup restore VOLUME --json`.
type RestoreBackupReport struct {
	FromArchiveReport
	Notes []string `json:"notes,omitempty"` // archived options that were not applied, and writes that the backup lacks
}

// RestoreUpdate is one line of the answer to RestoreBackup. Only the last line has Report or Failure.
type RestoreUpdate struct {
	Remark  string               `json:"remark,omitempty"`  // a step that was taken
	Warning string               `json:"warning,omitempty"` // for the operator
	Filling string               `json:"filling,omitempty"` // the volume that is written from now on
	Server  string               `json:"server,omitempty"`  // with Filling: the server that reads the archive
	Filled  bool                 `json:"filled,omitempty"`  // the volume has its content, so an interruption no longer stops the restore
	Report  *RestoreBackupReport `json:"report,omitempty"`  // what was restored, or would be
	Failure *CommandError        `json:"failure,omitempty"` // why the restore has failed
}

// RestoreBackup restores one volume, and creates it if it does not exist. The restore stops if ctx ends. seen gets each
// update but the last. A dry run returns both a report and an error if lost servers would block the restore.
//
// Of q, only the archive, Source, At, Options, AcceptLoss, IgnoreSpace and DryRun may be set. Programs should prefer
// StartRestoreJob, whose work outlives the connection.
func (c *Client) RestoreBackup(ctx context.Context, volume string, q RestoreJobRequest, seen func(RestoreUpdate)) (*RestoreBackupReport, error) {
	request, err := json.Marshal(q)
	if err != nil {
		return nil, fmt.Errorf("encode request: %w", err)
	}
	body, err := c.open(ctx, http.MethodPost, volumePath(volume, "restore-backup"), bytes.NewReader(request))
	if err != nil {
		return nil, err
	}
	defer body.Close()
	lines := json.NewDecoder(io.LimitReader(body, answerMax))
	for {
		var u RestoreUpdate
		err := lines.Decode(&u)
		switch {
		case err != nil:
			return nil, &NoAnswerError{Addr: c.addr, Command: true, Err: cmp.Or(ctx.Err(), err)}
		case u.Failure != nil:
			return u.Report, u.Failure
		case u.Report != nil:
			return u.Report, nil
		}
		seen(u)
	}
}
