package admin

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Bug: commands that could still take effect, or had changed something, were reported as refused.
func TestRefusedMeansThatNothingHappened(t *testing.T) {
	for _, c := range []struct {
		err  error
		code string
	}{
		{replica.ErrFenced, client.CodeTimeout},
		{fmt.Errorf("%w: %w", replica.ErrUnknown, replica.ErrFailed), client.CodeTimeout},
		{fmt.Errorf("%w: %w", replica.ErrUnknown, volume.ErrStopped), client.CodeTimeout},
		{context.Canceled, client.CodeTimeout},
		{fmt.Errorf("%w: %w", replica.ErrRefused, &directory.NoMajorityError{Voters: 3, Stored: true}), client.CodeTimeout},
		{fmt.Errorf("%w: %w", replica.ErrIncomplete, replica.ErrRefused), client.CodeIncomplete},
		{fmt.Errorf("%w: %w", replica.ErrIncomplete, objstore.ErrMissing), client.CodeIncomplete},
		{fmt.Errorf("%w: %w", replica.ErrIncomplete, archive.ErrKey), client.CodeIncomplete},
		{fmt.Errorf("%w: %w", replica.ErrIncomplete, server.ErrNotFound), client.CodeIncomplete},
		{fmt.Errorf("%w: %w", replica.ErrIncomplete, server.ErrBadRequest), client.CodeIncomplete},
		{&directory.NoMajorityError{Voters: 3}, client.CodeRefused},
		{replica.ErrFailed, client.CodeRefused},
	} {
		if _, e := operation.Classify(c.err); e.Code != c.code || c.code != client.CodeRefused && strings.HasPrefix(e.Text, "refused") {
			t.Errorf("%v: got %+v, want code %s", c.err, e, c.code)
		}
	}
}

func TestFlagAdviceSurvivesWrappingAndRelaying(t *testing.T) {
	for want, err := range map[string]error{
		"if they are gone for good, add --no-majority": &directory.NoMajorityError{Voters: 3},
		"or add --disconnect":                          fault.WithFlagAdvice(replica.ErrRefused, "or add --disconnect"),
	} {
		_, theirs := operation.Classify(fmt.Errorf("remove: %w", err))
		_, got := operation.Classify(fmt.Errorf("server b: %w", &theirs))
		if got.FlagAdvice != want || !strings.HasSuffix(got.Text, "; "+want) {
			t.Errorf("got %+v, want the advice %q as a value and in the text", got, want)
		}
	}
}
