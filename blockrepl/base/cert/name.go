package cert

import (
	"errors"
	"regexp"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// commonNameMax is the longest common name that RFC 5280 allows.
const commonNameMax = 64

// mailAddress leaves out the rare characters that would need quotes in a shell, or escapes in a path or a URI.
var mailAddress = regexp.MustCompile(`^[a-z0-9][a-z0-9._+-]*@[a-z0-9-]+(\.[a-z0-9-]+)*$`)

// CheckHolderName returns an error unless a new certificate of a person or a client may have this name.
func CheckHolderName(name string) error {
	lower := strings.ToLower(name)
	switch {
	case client.ValidName(name):
		return nil
	case len(name) > commonNameMax || !mailAddress.MatchString(lower):
		return errors.New("1 to 64 letters, digits, dots, dashes and underscores are allowed, or an e-mail address of that length")
	case name != lower:
		return errors.New("write an e-mail address in lower case, because a revocation covers only one spelling of a name")
	}
	return nil
}
