package client

import (
	"errors"
	"slices"
	"strings"
)

// This file has the server responses that a client can recognize only by their text, so servers must keep the wording.
// NBD has no field for a reason (see also OldTokenText), and the admin API has no error code for an unknown field.

// DescriptionPrefix begins the NBD description of every export. It lets a client tell a blockrepl volume from the
// export of another NBD server.
const DescriptionPrefix = "blockrepl volume "

// SinceText is appended to the NBD description of a writable export that was opened with the option begin or since. It
// is followed by the value that the client must send as ExportName.Since.
const SinceText = ", since="

// UnknownOptionText is how a server's refusal of an export name announces an option that it does not know.
const UnknownOptionText = "unknown option"

// IsUnknownOption reports whether the text of an NBD refusal says that the server does not know an option of the export
// name.
func IsUnknownOption(text string) bool { return strings.Contains(text, UnknownOptionText) }

// lacksField reports whether a server has refused a command because it predates a field of the request.
func (e *CommandError) lacksField(name string) bool {
	return e.Code == CodeBadRequest && strings.Contains(e.Text, `unknown field "`+name+`"`)
}

// What explainNoField says that an older server lacks.
const (
	lacksOverrides = "can only override all checks at once"
	lacksDryRun    = "has no dry run for this command"
)

// predates reports whether explainNoField has made err for that lack.
func predates(err error, lack string) bool {
	e, ok := errors.AsType[*CommandError](err)
	return ok && e.Code == CodeRefused && strings.Contains(e.Text, lack)
}

// explainNoField turns an older server's complaint about an unknown request field into advice to upgrade. It returns
// any other e unchanged.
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
		return older(lacksOverrides, "upgrade it; or, to override them all, add --force")
	case e.lacksField("dry_run"):
		return older(lacksDryRun, "upgrade it first")
	}
	return e
}

// lacksRoute reports whether err means that the server does not know the request's URL path. Such a refusal comes from
// the HTTP router, and so has no Code.
func lacksRoute(err error) bool {
	e, refused := errors.AsType[*CommandError](err)
	return refused && e.Code == ""
}

// lacksTeamRoute is like lacksRoute, for a route that is not only for admins. Only an admin learns that a route is
// unknown. Any other sender is told that it lacks a right.
func lacksTeamRoute(err error) bool {
	e, refused := errors.AsType[*CommandError](err)
	return lacksRoute(err) || refused && e.LacksRight == "manage-servers"
}

// explainNoRoute turns an older server's refusal of an unknown URL path into advice to upgrade, and returns any other
// err unchanged. lack says what such a server cannot do.
func explainNoRoute(err error, lack string) error {
	if lacksRoute(err) {
		return &CommandError{Text: "the server runs an older version, which " + lack + "; nothing was changed", Next: "upgrade it first", Code: CodeRefused}
	}
	return err
}
