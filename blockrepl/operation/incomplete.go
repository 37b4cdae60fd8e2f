package operation

import (
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// AfterChange turns a refusal into the failure of an operation that has changed something.
func AfterChange(err error) error {
	if !client.IsRefusal(err) {
		return err
	}
	incomplete := client.CommandError{Text: err.Error()}
	if e, ok := errors.AsType[*client.CommandError](err); ok {
		incomplete = *e
	}
	incomplete.Code = client.CodeIncomplete
	return &incomplete
}
