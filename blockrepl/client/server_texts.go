package client

import (
	"errors"
	"slices"
	"strings"
)

// These answers can be recognized only by their text, so servers must keep the wording. NBD has no field for a
// reason (see also OldTokenText), and no error code stands for an unknown field.

// DescriptionPrefix begins the NBD description of every export, and tells a volume from another server's disk.
const DescriptionPrefix = "blockrepl volume "

// UnknownOptionText is how a server's refusal of an export name announces an option that it does not know.
const UnknownOptionText = "unknown option"

// IsUnknownOption reports whether the text of an NBD refusal is about such an option.
func IsUnknownOption(text string) bool { return strings.Contains(text, UnknownOptionText) }

// lacksDryRun reports whether a server has refused a command because it predates the command's dry run.
func (e *CommandError) lacksDryRun() bool {
	return e.Code == CodeBadRequest && strings.Contains(e.Text, `unknown field "dry_run"`)
}

// lackedOption returns the option for which a server has refused a command, because it predates that field, or "".
func (e *CommandError) lackedOption() string {
	for field, option := range map[string]string{"label": "label", "backup": "backup", "scrub_every_seconds": "scrub_every", "options": "these options"} {
		if e.Code == CodeBadRequest && strings.Contains(e.Text, `unknown field "`+field+`"`) {
			return option
		}
	}
	return ""
}

// explainNoRoute explains the answer of an older server to a route that it lacks, which has no code. lack says
// what such a server cannot do.
func explainNoRoute(err error, lack string) error {
	if e, ok := errors.AsType[*CommandError](err); ok && e.Code == "" {
		return &CommandError{Text: "the server runs an older version, which " + lack + "; nothing was changed", Next: "upgrade it first", Code: CodeRefused}
	}
	return err
}

// lacksOverrides reports whether a server has refused a command because it overrides only all checks at once.
func (e *CommandError) lacksOverrides() bool {
	return e.Code == CodeBadRequest && slices.ContainsFunc([]string{"ignore_space", "no_majority", "disconnect", "accept_loss", "ignore_clocks"}, func(field string) bool {
		return strings.Contains(e.Text, `unknown field "`+field+`"`)
	})
}
