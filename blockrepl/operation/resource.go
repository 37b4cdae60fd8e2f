package operation

import (
	"net/http"
	"net/url"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The flags that the changes of several resources take.
var (
	DryRun      = Parameter{"dry_run", Flag, "Run the checks, and change nothing."}
	AcceptLoss  = Parameter{"accept_loss", Flag, "Proceed although the request deletes what its refusal names in the field loss."}
	IgnoreSpace = Parameter{"ignore_space", Flag, "Skip the check for free space."}
	// Wait is a parameter of every route that StartsJob.
	Wait = Parameter{"wait", Flag, "Start no job, but answer when the work has ended. A clone streams its progress as one JSON object a line, and stops if the connection ends."}
	// ForGood lets the name in the DELETE of a volume be that of a removed volume.
	ForGood    = Parameter{"for_good", Flag, "The name may be NAME~UUID, a removed volume or a former copy, which is then deleted for good."}
	NoMajority = Parameter{"no_majority", Flag, "Proceed without a majority of the servers."}
)

// Has reports whether the query has the flag.
func (in *Input) Has(flag Parameter) bool { return in.Query.Has(flag.Name) }

// Flags returns the query of a Call with the flags that are on.
func Flags(all map[Parameter]bool) url.Values {
	query := url.Values{}
	for flag, on := range all {
		if on {
			query.Set(flag.Name, "")
		}
	}
	return query
}

// Unavailable returns the refusal of a server that cannot know the answer now. It keeps only the text of err, so that
// the answer is never "not found".
func Unavailable(err error) error {
	return fault.Kind{Cause: client.CauseUnavailable, Status: http.StatusServiceUnavailable}.New(err.Error())
}
