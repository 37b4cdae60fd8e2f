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
	Seq         uint64    `json:"seq"`
	Epoch       string    `json:"epoch"`
	Kind        string    `json:"kind"`
	Offset      int64     `json:"offset"`
	Length      int64     `json:"length"` // bytes, uncompressed
	Codec       string    `json:"codec"`
	StoredBytes uint32    `json:"stored_bytes"`
	Time        time.Time `json:"time"`
	Origin      string    `json:"origin"`
	Attachment  uint64    `json:"attachment,omitempty"`
	Operation   uint64    `json:"operation,omitempty"`
	PayloadSum  string    `json:"payload_sum"` // CRC-32C, hex
	Prev        string    `json:"prev"`        // header checksum of the previous record, hex
	Sum         string    `json:"sum"`         // header checksum, hex
	Data        []byte    `json:"data,omitempty"`
}

// JournalInfo is the response to GET /v1/volumes/{name}/journal/info.
type JournalInfo struct {
	Volume      string             `json:"volume"`
	UUID        string             `json:"uuid"`
	First       uint64             `json:"first"`
	Last        uint64             `json:"last"`
	Sum         string             `json:"sum"` // checksum of the last record, hex
	Bytes       int64              `json:"bytes"`
	Quarantines []QuarantineStatus `json:"quarantines"`
	Damage      string             `json:"damage,omitempty"` // set if the journal is damaged; no records are known then
}

// JournalVerify is the response to GET /v1/volumes/{name}/journal/verify. The server reads every record in the journal
// and verifies its checksums, while it keeps serving.
type JournalVerify struct {
	Volume      string   `json:"volume"`
	First       uint64   `json:"first"`
	Last        uint64   `json:"last"`
	Records     int64    `json:"records"`
	Bytes       int64    `json:"bytes"`
	Damaged     int64    `json:"damaged"`
	Quarantined int64    `json:"quarantined"`
	Damage      []string `json:"damage,omitempty"`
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
