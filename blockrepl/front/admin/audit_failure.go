package admin

import (
	"bytes"
	"encoding/json"
	"net/http"
	"reflect"

	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// Comes from: the report of a command that is answered with status 200. Does: finds the failures that such a report
// holds. Goes to: Outcome.Failure, and from there to the audit trail.

// noteForwardedFailure notes the failure in a report that another server has sent.
func noteForwardedFailure(q *Request, status int, answer []byte) {
	if status != http.StatusOK || !q.Route.Changes || q.Route.Answer == nil {
		return
	}
	if !json.Valid(answer) { // a stream has its outcome in its last line
		answer = bytes.TrimSpace(answer)
		answer = answer[bytes.LastIndexByte(answer, '\n')+1:]
	}
	report := reflect.New(q.Route.Answer)
	if err := json.Unmarshal(answer, report.Interface()); err == nil {
		q.Outcome.Failure = operation.FailureIn(report.Elem().Interface(), q.DryRun)
	}
}
