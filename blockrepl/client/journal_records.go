package client

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"time"
)

// JournalRecord is one line of GET /v1/volumes/{name}/journal?from=&to=&limit=
// &data=&quarantine=, which answers with one JSON object a line, ascending.
// Without from it begins with the first record kept; data=1 adds the payload,
// uncompressed; quarantine=NAME reads a tail that was set aside. With raw=1 the
// answer is the records as they are stored, without a limit.
type JournalRecord struct {
	Seq         uint64    `json:"seq"`                  // the record's sequence number
	Epoch       string    `json:"epoch"`                // the term of the master that has numbered the record
	Kind        string    `json:"kind"`                 // what the record does, such as a write
	Offset      int64     `json:"offset"`               // the first byte of the volume that it concerns
	Length      int64     `json:"length"`               // bytes, uncompressed
	Codec       string    `json:"codec"`                // how the payload is compressed
	StoredBytes uint32    `json:"stored_bytes"`         // the payload's size as it is stored
	Time        time.Time `json:"time"`                 // when the record was made
	Origin      string    `json:"origin"`               // the server at which the request arrived
	Attachment  uint64    `json:"attachment,omitempty"` // identifies the client's connection at that server
	Operation   uint64    `json:"operation,omitempty"`  // numbers the request, so that a repeated one is recognized
	PayloadSum  string    `json:"payload_sum"`          // CRC-32C, hex
	Prev        string    `json:"prev"`                 // header checksum of the previous record, hex
	Sum         string    `json:"sum"`                  // header checksum, hex
	Data        []byte    `json:"data,omitempty"`       // the uncompressed payload; only with data=1
}

// JournalInfo is the response to GET /v1/volumes/{name}/journal/info.
type JournalInfo struct {
	Volume      string             `json:"volume"`           // the volume's name
	UUID        string             `json:"uuid"`             // the volume's uuid, which a rename does not change
	First       uint64             `json:"first"`            // the sequence number of the first record
	Last        uint64             `json:"last"`             // the sequence number of the last record
	Sum         string             `json:"sum"`              // checksum of the last record, hex
	Bytes       int64              `json:"bytes"`            // the size of the records that the journal keeps
	Quarantines []QuarantineStatus `json:"quarantines"`      // the sets of diverged records that were set aside
	Damage      string             `json:"damage,omitempty"` // set if the journal is damaged; no records are known then
}

// JournalVerify is the response to GET /v1/volumes/{name}/journal/verify. The server reads every record in the journal
// and verifies its checksums, while it keeps serving.
type JournalVerify struct {
	Volume      string   `json:"volume"`           // the volume's name
	First       uint64   `json:"first"`            // the sequence number of the first record
	Last        uint64   `json:"last"`             // the sequence number of the last record
	Records     int64    `json:"records"`          // how many records are intact
	Bytes       int64    `json:"bytes"`            // the total size of the intact records
	Damaged     int64    `json:"damaged"`          // how many records are damaged, missing or not chained
	Quarantined int64    `json:"quarantined"`      // how many intact records lie in quarantines
	Damage      []string `json:"damage,omitempty"` // describes the damage, for people
}

// recordLineMax bounds one line of the answer, in bytes: a payload of 32 MiB in base64, and
// the rest.
const recordLineMax = 64 << 20

// JournalQuery selects records of a volume's journal.
type JournalQuery struct {
	// From and To are the first and the last sequence number. If both are 0, all records in the journal are selected.
	From, To   uint64
	Data       bool   // include the payload
	Quarantine string // id of a quarantine to read instead of the journal
}

func (q *JournalQuery) values() url.Values {
	values := url.Values{}
	if q.From != 0 {
		values.Set("from", strconv.FormatUint(q.From, 10))
		values.Set("to", strconv.FormatUint(q.To, 10))
	}
	if q.Data {
		values.Set("data", "1")
	}
	if q.Quarantine != "" {
		values.Set("quarantine", q.Quarantine)
	}
	return values
}

// JournalInfo returns the range of records that a volume's journal keeps.
func (c *Client) JournalInfo(ctx context.Context, volume string) (JournalInfo, error) {
	return get[JournalInfo](ctx, c, volumePath(volume, "journal/info"))
}

// JournalVerify asks the server to verify the checksums of all records in a volume's journal.
func (c *Client) JournalVerify(ctx context.Context, volume string) (JournalVerify, error) {
	return get[JournalVerify](ctx, c, volumePath(volume, "journal/verify"))
}

// JournalPage calls f for each record of one page, and stops if f returns an error. To read on, query again
// after the last record until a page is empty.
func (c *Client) JournalPage(ctx context.Context, volume string, q JournalQuery, f func(*JournalRecord) error) error {
	body, err := c.Get(ctx, volumePath(volume, "journal")+"?"+q.values().Encode())
	if err != nil {
		return err
	}
	defer body.Close()
	lines := bufio.NewScanner(body)
	lines.Buffer(nil, recordLineMax)
	for lines.Scan() {
		// The last line may be an error instead of a record.
		var line struct {
			JournalRecord
			CommandError
		}
		if err := json.Unmarshal(lines.Bytes(), &line); err != nil {
			return fmt.Errorf("answer of %s: %w", c.addr, err)
		}
		if line.Text != "" {
			return fmt.Errorf("journal: %s", line.Text)
		}
		if err := f(&line.JournalRecord); err != nil {
			return err
		}
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("answer of %s: %w", c.addr, err)
	}
	return nil
}

// JournalRaw streams all selected records in their stored form. The caller closes the stream. A read error
// means that it is incomplete.
func (c *Client) JournalRaw(ctx context.Context, volume string, q JournalQuery) (io.ReadCloser, error) {
	values := q.values()
	values.Set("raw", "1")
	return c.Get(ctx, volumePath(volume, "journal")+"?"+values.Encode())
}
