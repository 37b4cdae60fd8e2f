package admin

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"path"
	"regexp"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// Comes from: gate.go, before the access check. Does: recognizes the requests that only programs of 0.6.0 send. Goes to:
// a refusal that advises an upgrade.

// removedPaths matches the paths to which 0.6.0 posts the changes that resources make now.
var removedPaths = regexp.MustCompile(`^/v1/(servers/.+/)?(` +
	`(volumes|projects)/.+/(create|set|remove|rename|resize|bookmark|rollback|clone|promote|drill)|heal|upgrade-disks|archive/(setting|follow|activate))$`)

// refuseRemoved returns the answer to a request for a removed route, or nil. Only servers may use a former route.
func refuseRemoved(q *Request, r *http.Request) error {
	forwarded := !q.ForwardedBy.IsZero()
	if removed := q.Route == &unknownRoute && r.Method == http.MethodPost && removedPaths.MatchString(r.URL.Path); !removed && (!q.Route.Former || forwarded) {
		return nil
	}
	e := client.CommandError{Text: "this request is from a program of release 0.6.0 or older, and the server no longer accepts it; nothing was changed",
		Next: "upgrade that program; a program of your own finds the new route in " + OpenAPIPath, Code: client.CodeRefused, Cause: client.CauseState}
	if forwarded {
		e.Next = "upgrade server " + q.ForwardedBy.String() + ", or type the command on a server that is upgraded"
	}
	return &operation.Failure{Status: http.StatusGone, Body: e}
}

// renamePromotion gives today's path to a promotion that a server of 0.6.0 forwards, because a repair must work during
// an upgrade.
func renamePromotion(q *Request, r *http.Request) {
	if volume, ok := strings.CutSuffix(r.URL.Path, "/promote"); ok && r.Method == http.MethodPost && !q.ForwardedBy.IsZero() {
		r.URL = new(*r.URL)
		r.URL.Path, r.URL.RawPath = volume+"/promotions", ""
	}
}

// forceField is what a server of 0.6.0 calls the override of some repairs, and so what servers call it among themselves.
const forceField = "force"

// overrideFields has the clients' name for that field, by the last element of the repair's path.
var overrideFields = map[string]string{"forget": "no_majority", "resolve": "disconnect", "restore": "no_majority"}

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

// withForce returns the body of a request as it is forwarded to uri.
func withForce(uri string, body []byte) []byte {
	to, _, _ := strings.Cut(uri, "?")
	if name := overrideFields[path.Base(to)]; name != "" {
		return renameField(body, name, forceField)
	}
	return body
}

// renameForce undoes withForce.
func renameForce(q *Request, r *http.Request) {
	if name := overrideFields[path.Base(r.URL.Path)]; name != "" && r.Method == http.MethodPost && !q.ForwardedBy.IsZero() {
		body, _ := io.ReadAll(r.Body) // the relay has it in memory
		r.Body = io.NopCloser(bytes.NewReader(renameField(body, forceField, name)))
	}
}
