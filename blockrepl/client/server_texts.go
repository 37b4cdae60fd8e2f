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

// SinceText ends the description of a writable export with the option begin or since. The number for ExportName.Since follows.
const SinceText = ", since="

// UnknownOptionText is how a server's refusal of an export name announces an option that it does not know.
const UnknownOptionText = "unknown option"

// IsUnknownOption reports whether the text of an NBD refusal is about such an option.
func IsUnknownOption(text string) bool { return strings.Contains(text, UnknownOptionText) }

// lacksField reports whether a server has refused a command because it predates a field of the request.
func (e *CommandError) lacksField(name string) bool {
	return e.Code == CodeBadRequest && strings.Contains(e.Text, `unknown field "`+name+`"`)
}

// explainNoField explains the answer of an older server to a field that it lacks. It returns any other e as it is.
func explainNoField(e *CommandError) error {
	older := func(lack, next string) error {
		return &CommandError{Text: "a server runs an older version, which " + lack + "; nothing was changed", Next: next, Code: CodeRefused}
	}
	for field, option := range map[string]string{"label": "label", "backup": "backup", "scrub_every_seconds": "scrub_every", "options": "these options"} {
		if e.lacksField(field) {
			return older("does not accept "+option+" in this command", "upgrade it first; or leave "+option+" out, and use `blockrepl volume set` afterwards")
		}
	}
	switch {
	case slices.ContainsFunc([]string{"ignore_space", "no_majority", "disconnect", "accept_loss", "ignore_clocks"}, e.lacksField):
		return older("can only override all checks at once", "upgrade it; or, to override them all, add --force")
	case e.lacksField("dry_run"):
		return older("has no dry run for this command", "upgrade it first")
	}
	return e
}

// lacksRoute reports whether the HTTP router has refused a request, which no handler has seen.
func lacksRoute(err error) bool {
	e, refused := errors.AsType[*CommandError](err)
	return refused && e.Code == ""
}

// explainNoRoute explains the answer of an older server to a route that it lacks, which has no code. lack says
// what such a server cannot do.
func explainNoRoute(err error, lack string) error {
	if lacksRoute(err) {
		return &CommandError{Text: "the server runs an older version, which " + lack + "; nothing was changed", Next: "upgrade it first", Code: CodeRefused}
	}
	return err
}
