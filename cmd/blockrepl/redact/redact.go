// Package redact removes secrets from the text of a bug report.
//
// A secret is recognized by its place in a configuration, by its form, or because it was learned from a
// configuration, a key file or the environment. Names of volumes, servers and clients, and the servers'
// addresses, stay.
package redact

import (
	"bytes"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Placeholder replaces a secret.
const Placeholder = "(withheld)"

// secretMin is the length of the shortest secret that is searched for in a report. Shorter strings would match by
// chance.
const secretMin = 6

// Redactor remembers secrets. The zero value knows none.
type Redactor struct {
	secrets  map[string]bool
	replacer *strings.Replacer // replaces the secrets; nil until Text builds it, and again after learn
}

// learn adds secrets to those that r removes, both as they are and with the escapes that text and JSON logs add.
func (r *Redactor) learn(secrets ...string) {
	if r.secrets == nil {
		r.secrets = map[string]bool{}
	}
	for _, s := range secrets {
		if len(s) < secretMin || s == "blockrepl" {
			continue
		}
		inJSON, _ := json.Marshal(s) // a string always encodes
		for _, quoted := range []string{`"` + s + `"`, strconv.Quote(s), string(inJSON)} {
			r.secrets[quoted[1:len(quoted)-1]] = true
		}
	}
	r.replacer = nil
}

var secretName = regexp.MustCompile(`(?i)key|token|secret|pass|credential|auth`)

// LearnEnvironment learns the values of the variables whose names suggest a secret.
func (r *Redactor) LearnEnvironment(environ []string) {
	for _, e := range environ {
		if name, value, _ := strings.Cut(e, "="); secretName.MatchString(name) {
			r.learn(value)
		}
	}
}

// forms lists the patterns of secrets that are recognized by their form, without having been learned. The text of each
// pattern's first group stays, and the rest of the match is withheld.
var forms = []*regexp.Regexp{
	regexp.MustCompile(`(?s)()-----BEGIN [^\n]*?-----.*?(?:-----END [^\n]*?-----|\z)`),
	regexp.MustCompile(`(?m)^()[A-Za-z0-9+/]{60,}=*$`), // the rest of a key whose beginning was cut off
	regexp.MustCompile(`(://)[^\s"'\\]+`),
	regexp.MustCompile(`()\b[a-z2-7]{56}\b`), // the token of an invitation to join the cluster
	regexp.MustCompile(`()\bA[KS]IA[A-Z0-9]{16}\b`),
	regexp.MustCompile(`(hook failed).*`), // this log line quotes the output of the hook's program
	// The next patterns match errors about the configuration. An old log line may quote a refused setting that has been
	// corrected since, so its secret cannot be learned from the current file.
	regexp.MustCompile(`(\bhook: ).*`),
	regexp.MustCompile(`(\b(?:key|credentials) of the archive: ).*`),
	regexp.MustCompile(`(\barchive: (?:endpoint |unknown option )?)\\?".*`),
	regexp.MustCompile(`(\barchive: (?:the url cannot be read|options of the url): ).*`),
	regexp.MustCompile(`(\b(?:nbd|peer)_tls: open )[^/].*`),
	regexp.MustCompile(`(?i)(\bkey \\?"(?:hook|archive|\w+_tls)\b[\w.]*\\?": ).*`),
	regexp.MustCompile(`(?i)(\b(?:bearer|basic) )[\w+/=.~-]{8,}`),
	// This pattern withholds the value after a name such as "password" or "token", unless the value is a number,
	// because a client's fencing token is no secret.
	regexp.MustCompile(`(?i)((?:secret|password|passphrase|token|signature|credential|(?:access|api)[_-]?key)\w*\\?"?(?:=|":| = ) ?\\?"?)\d*[^\s\d"\\&,}][^\s"\\]*`),
}

// Text returns text without its secrets.
func (r *Redactor) Text(text string) string {
	if r.replacer == nil {
		var pairs []string
		for _, s := range slices.SortedFunc(maps.Keys(r.secrets), func(a, b string) int { return len(b) - len(a) }) {
			pairs = append(pairs, s, Placeholder) // the longest match wins
		}
		r.replacer = strings.NewReplacer(pairs...)
	}
	text = r.replacer.Replace(text)
	for _, form := range forms {
		text = form.ReplaceAllString(text, "${1}"+Placeholder)
	}
	return text
}

// JSON is like Text, but keeps a JSON document valid, and indents it.
func (r *Redactor) JSON(text string) string {
	var v any
	in := json.NewDecoder(strings.NewReader(text))
	in.UseNumber()
	if in.Decode(&v) != nil {
		return r.Text(text)
	}
	var b bytes.Buffer
	out := json.NewEncoder(&b)
	out.SetIndent("", " ")
	_ = out.Encode(walk(v, "", func(_ string, v any) any { // it was decoded, so it encodes
		if s, ok := v.(string); ok {
			return r.Text(s)
		}
		return v
	}))
	return b.String()
}

// walk replaces each value below v by the result of f, which gets the dotted path of its key.
func walk(v any, path string, f func(path string, v any) any) any {
	switch v := v.(type) {
	case map[string]any:
		for key := range v {
			v[key] = walk(v[key], strings.TrimPrefix(path+"."+key, "."), f)
		}
	case []map[string]any:
		for _, table := range v {
			walk(table, path, f)
		}
	case []any:
		for i := range v {
			v[i] = walk(v[i], path, f)
		}
	default:
		return f(path, v)
	}
	return v
}
