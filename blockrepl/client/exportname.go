package client

import (
	"net/url"
	"strconv"
	"strings"
)

// ExportName is the export name that an NBD client sends:
//
//	NAME [ "?" OPTION { "&" OPTION } ]
//
// The syntax is that of a URL's query, so %-escapes work.
type ExportName struct {
	Volume   string // "" selects the server's only volume
	Client   string // client=ID: the client's identity (with TLS the certificate's name wins)
	Token    uint64 // token=N: a fencing token; a higher one supersedes the client's earlier connections
	Takeover bool   // takeover: take the volume from the identity that holds it
	ReadOnly bool   // readonly: never write
	Stale    bool   // stale=ok: read-only, answered at once from this server's copy, which may lag
	At       string // at=NAME: read-only, the volume's content at a snapshot (VolumeSnapshots.Find)
	ID       string // id=UUID: refuse if the name belongs to another volume
	Servers  bool   // servers: NBD_OPT_INFO describes the export with a Directory
	// Queues (queues=N) says that this is one of N connections of Linux's NBD driver, which share one token. The server
	// refuses any write that the driver resends on another of these connections.
	Queues int `json:"-"`

	// Backup (backup) opens a state from the server's archive, read-only: the state At, or else the newest. Volume is
	// then the name that the archived volume had at that time, or its id.
	Backup bool `json:"-"`
	// AsOf (as_of=TIME) goes with Backup, and reads a bucket with versioning as it was at that time.
	AsOf string `json:"-"`

	// Reconnects (reconnects) declares that the client reconnects by itself if the server closes the connection, and
	// that it writes on one connection at a time.
	Reconnects bool `json:",omitempty"`

	// Begin (begin) marks a writer's first connection to the volume; see Tenure. If the volume's last writer has the
	// same client name, the new client replaces it at once.
	Begin bool `json:",omitempty"`
	// Since (since=N) marks a writer's later connections. The server refuses the connection if another client has
	// attached in generation N or later. A generation is the sequence number of the record that registered a client.
	Since uint64 `json:",omitempty"`
}

// QueuesMax bounds ExportName.Queues.
const QueuesMax = 16

// ClientMax bounds a client's name, in bytes: it is carried in records and in status.
const ClientMax = 128

// ValidClient reports whether a client may have this name: 1 to ClientMax printable characters.
func ValidClient(s string) bool {
	return s != "" && len(s) <= ClientMax && strings.IndexFunc(s, func(r rune) bool { return r < ' ' || r == 0x7f || r == '\uFFFD' }) < 0
}

// PinOf returns the exact moment from the export name that a server reports for an open backup, or "" for any other
// name. Passed as At with Backup, the result selects the same state forever, on every server.
func PinOf(name string) string {
	_, pin, _ := strings.Cut(name, "?backup&at=")
	return pin
}

// String formats the name for a server.
func (n ExportName) String() string {
	var options []string
	add := func(set bool, option string) {
		if set {
			options = append(options, option)
		}
	}
	add(n.Client != "", "client="+strings.ReplaceAll(url.QueryEscape(n.Client), "+", "%20"))
	add(n.Token > 0, "token="+strconv.FormatUint(n.Token, 10))
	add(n.Begin, "begin")
	add(n.Since > 0, "since="+strconv.FormatUint(n.Since, 10))
	add(n.Takeover, "takeover")
	add(n.ReadOnly, "readonly")
	add(n.Stale, "stale=ok")
	add(n.Backup, "backup")
	add(n.At != "", "at="+strings.ReplaceAll(url.QueryEscape(n.At), "+", "%20"))
	add(n.AsOf != "", "as_of="+url.QueryEscape(n.AsOf))
	add(n.ID != "", "id="+n.ID)
	add(n.Servers, "servers")
	add(n.Queues > 0, "queues="+strconv.Itoa(n.Queues))
	add(n.Reconnects, "reconnects")
	if len(options) == 0 {
		return n.Volume
	}
	return n.Volume + "?" + strings.Join(options, "&")
}
