package admin

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"path"
)

// forceField is what a server of 0.7.0 calls the override of some repairs when it forwards them. It accepts the clients'
// names too, so this release sends those, and the next one needs this file no more.
const forceField = "force"

// overrideFields has the clients' name for that field, by the last element of the repair's path.
var overrideFields = map[string]string{"forget": "no_majority", "resolve": "disconnect", "restore": "no_majority"}

// renameForce gives the override of a forwarded repair the clients' name.
func renameForce(q *Request, r *http.Request) {
	if name := overrideFields[path.Base(r.URL.Path)]; name != "" && r.Method == http.MethodPost && !q.ForwardedBy.IsZero() {
		body, _ := io.ReadAll(r.Body) // the relay has it in memory
		r.Body = io.NopCloser(bytes.NewReader(renameField(body, forceField, name)))
	}
}

// renameField returns a JSON object with another name for one of its fields. Any other body stays as it is.
func renameField(body []byte, from, to string) []byte {
	var fields map[string]json.RawMessage
	if json.Unmarshal(body, &fields) != nil || fields[from] == nil {
		return body
	}
	fields[to] = fields[from]
	delete(fields, from)
	renamed, _ := json.Marshal(fields) // it has just been decoded
	return renamed
}
