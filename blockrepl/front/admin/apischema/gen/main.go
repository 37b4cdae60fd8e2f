// Command gen writes comments.json for package apischema. It parses the source of package client and each feature's
// endpoints.go, and compiles none of it.
//
//   - A field's description is its comment. A comment above a field also serves the following fields that it names.
//     Names of fields and constants are spelled as in JSON.
//   - A field whose type has string constants is an enum of them. So is a plain string whose comment says "one of the
//     Role constants", which means the untyped constants with that prefix.
//   - A request must have a field whose comment begins with "required: ".
//
// It fails if a field has no description.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const output = "comments.json"

func main() {
	text, err := generate(".")
	if err == nil {
		err = os.WriteFile(output, []byte(text), 0o644)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// generate returns the content of the output. dir is the directory of package apischema.
func generate(dir string) (string, error) {
	api, errAPI := parseDir(filepath.Join(dir, "../../../client"))
	findings, errFindings := parseDir(filepath.Join(dir, "../../../core/finding")) // has the values of client.FindingKind
	features, errFeatures := parseEndpoints(filepath.Join(dir, "../../.."))
	api = append(api, features...)
	if err := errors.Join(errAPI, errFindings, errFeatures); err != nil {
		return "", err
	}
	all, err := extract(api, constantsOf(slices.Concat(api, findings)))
	if err != nil {
		return "", err
	}
	var lines []string // one for each key, so that git merges changes to different fields
	for _, key := range slices.Sorted(maps.Keys(all)) {
		value, err := json.Marshal(all[key])
		if err != nil {
			return "", err
		}
		lines = append(lines, fmt.Sprintf("%q: %s", key, value))
	}
	return "{\n" + strings.Join(lines, ",\n") + "\n}\n", nil
}
