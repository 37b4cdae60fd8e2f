package client

import (
	"fmt"
	"regexp"
)

// This file has the server responses that a client can recognize only by their text, so servers must keep the wording.
// NBD has no field for a reason (see also OldTokenText), and the admin API has no error code for an unknown field.

// DescriptionPrefix begins the NBD description of every export. It lets a client tell a blockrepl volume from the
// export of another NBD server.
const DescriptionPrefix = "blockrepl volume "

// SinceText is appended to the NBD description of a writable export that was opened with the option begin or since. It
// is followed by the value that the client must send as ExportName.Since.
const SinceText = ", since="

// NumberOf returns the record number in the NBD description of a snapshot or an earlier moment, or "" if there is none.
// The number tells two snapshots of one name apart.
func NumberOf(description string) string {
	if number := recordNumber.FindStringSubmatch(description); number != nil {
		return number[1]
	}
	return ""
}

// CheckNumber returns an error if two results of NumberOf show that a client has reconnected to another state.
func CheckNumber(first, now string) error {
	if first == "" || now == "" || first == now {
		return nil
	}
	return fmt.Errorf("the export name meant record number %s when the client connected, and means number %s now", first, now)
}

var recordNumber = regexp.MustCompile(`record number (\d+)\)`)

// explainUnknownField turns a server's complaint about a field or a parameter that it does not know into advice to
// upgrade. It returns any other e unchanged.
func explainUnknownField(e *CommandError) error {
	unknown := unknownField.FindStringSubmatch(e.Text)
	if e.Code != CodeBadRequest || unknown == nil {
		return e
	}
	return &CommandError{Text: "a server runs an older version, which does not know the " + unknown[1] + "; nothing was changed", Next: "upgrade it first", Code: CodeRefused}
}

var unknownField = regexp.MustCompile(`unknown ((field|query parameter) "[^"]*")`)
