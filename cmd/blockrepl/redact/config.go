package redact

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"strings"

	"github.com/BurntSushi/toml"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// Config adds the secrets in a configuration's text to those that r removes, and returns the configuration without
// secrets and comments. It accepts a configuration that a server would reject, because that may be the subject of the
// bug report. The error quotes nothing of the text.
func (r *Redactor) Config(text string) (string, error) {
	var tables map[string]any
	if _, err := toml.Decode(text, &tables); err != nil {
		r.learnQuoted(text)
		if e, ok := errors.AsType[toml.ParseError](err); ok {
			return "", fmt.Errorf("line %d is not valid TOML", e.Position.Line)
		}
		return "", errors.New("it is not valid TOML")
	}
	walk(tables, "", func(path string, v any) any {
		value, isText := v.(string)
		path = strings.ToLower(path)
		switch { // path is in lower case because the TOML decoder ignores the case of keys
		case isText && value == "":
			return v
		case path == "archive.url":
			return r.learnArchive(value)
		case strings.HasSuffix(path, ".key") && filepath.IsAbs(value) && known(path):
			r.learnFile(value)
			return v
		case path == "hook.command", strings.HasSuffix(path, ".key"), !known(path):
			r.learnWords(value)
			return Placeholder
		}
		return v
	})
	var b strings.Builder
	if err := toml.NewEncoder(&b).Encode(tables); err != nil {
		return "", errors.New("it cannot be written as TOML")
	}
	return b.String(), nil
}

// known reports whether the dotted path, such as "archive.url", is a valid configuration key.
func known(path string) bool {
	if key, ofVolume := strings.CutPrefix(path, "volume."); ofVolume && option.Find(key) != nil {
		return true
	}
	t := reflect.TypeFor[config.Config]()
	for key := range strings.SplitSeq(path, ".") {
		if t.Kind() == reflect.Slice {
			t = t.Elem()
		}
		if t.Kind() != reflect.Struct {
			return t.Kind() == reflect.Map
		}
		found := false
		for f := range t.Fields() {
			if name, _, _ := strings.Cut(f.Tag.Get("toml"), ","); name == key {
				t = f.Type
				found = true
				break
			}
		}
		if !found {
			return false
		}
	}
	return true
}

// learnArchive records the parts of an archive's URL as secrets, and returns the URL with all but its scheme withheld.
func (r *Redactor) learnArchive(address string) string {
	r.learn(address)
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "s3" && u.Scheme != "file" {
		r.learnWords(address)
		return Placeholder
	}
	password, _ := u.User.Password()
	r.learn(u.User.Username(), password, u.Host, strings.Trim(u.Path, "/"))
	for key, values := range u.Query() {
		for _, value := range values {
			r.learn(value)
			if at, err := url.Parse(value); err == nil && key == "endpoint" {
				r.learn(at.Host)
				if !strings.HasPrefix(at.Host, "127.") { // a loopback address is no secret, and servers may have it too
					r.learn(at.Hostname())
				}
			} else if key == "credentials" {
				r.learnFile(value)
			}
		}
	}
	return u.Scheme + "://" + Placeholder
}

// learnFile records as secrets the lines of a key file, and the values in a file with credentials.
func (r *Redactor) learnFile(path string) {
	if st, err := os.Stat(path); err != nil || !st.Mode().IsRegular() {
		return
	}
	text, _ := config.ReadText(path) // a server that cannot read the file cannot have logged its content either
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "-----") || strings.HasPrefix(line, "[") {
			continue
		}
		_, value, _ := strings.Cut(line, "=")
		r.learn(line, strings.Trim(value, ` "'`))
	}
}

// learnWords records a command line or an address as a secret, and each of its words too.
func (r *Redactor) learnWords(text string) {
	r.learn(text)
	if filepath.IsAbs(text) && !strings.Contains(text, " ") { // the parts of a path are common words
		return
	}
	r.learn(strings.FieldsFunc(text, func(c rune) bool { return strings.ContainsRune(" \t\n\"'=:/?&@", c) })...)
}

// learnQuoted records as secrets the quoted strings in a configuration that is not valid TOML. It skips the lines of
// known keys that hold no secret.
func (r *Redactor) learnQuoted(text string) {
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(line, "=")
		key = strings.TrimSpace(key)
		if known(key) || known("server."+key) || known("volume."+key) || known("disk."+key) {
			continue
		}
		for i, part := range strings.FieldsFunc(" "+value+" "+key, func(c rune) bool { return c == '"' || c == '\'' }) {
			if i%2 == 1 {
				r.learnWords(strings.TrimSpace(part))
			}
		}
	}
}
