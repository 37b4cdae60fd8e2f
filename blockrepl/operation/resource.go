package operation

import (
	"net/http"
	"strconv"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// DryRun is the parameter that every change of a resource takes.
var DryRun = Parameter{"dry_run", Flag, "Run the checks, and change nothing."}

// Flag reports whether the query has the parameter, with a value other than false or 0.
func (in *Input) Flag(name string) bool {
	on, err := strconv.ParseBool(in.Query.Get(name))
	return in.Query.Has(name) && (on || err != nil)
}

// Unavailable returns the refusal of a server that cannot know the answer now. It keeps only the text of err, so that
// the answer is never "not found".
func Unavailable(err error) error {
	return fault.Kind{Cause: client.CauseUnavailable, Status: http.StatusServiceUnavailable}.New(err.Error())
}
