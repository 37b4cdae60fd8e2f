package objstore

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// secrets reads credentials from a file or the environment only.
type secrets struct{ path, profile string }

// Retrieve implements credentials.Provider.
func (c *secrets) Retrieve() (credentials.Value, error) { return c.RetrieveWithCredContext(nil) }

// RetrieveWithCredContext implements credentials.Provider.
func (c *secrets) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	get := os.Getenv
	if c.path != "" {
		text, err := ReadSmallFile(c.path)
		if err != nil {
			return credentials.Value{}, fmt.Errorf("credentials of the archive: %w", err)
		}
		p, err := profileOf(string(text), c.profile)
		if err != nil {
			return credentials.Value{}, fmt.Errorf("credentials of the archive: %s: %w", c.path, err)
		}
		get = func(name string) string { return p.settings[strings.ToLower(name)] }
	}
	v := credentials.Value{AccessKeyID: get("AWS_ACCESS_KEY_ID"), SecretAccessKey: get("AWS_SECRET_ACCESS_KEY"), SessionToken: get("AWS_SESSION_TOKEN"), SignerType: credentials.SignatureV4}
	if v.AccessKeyID == "" || v.SecretAccessKey == "" {
		return v, fmt.Errorf("the archive's credentials are missing: want AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in %s", c)
	}
	return v, nil
}

func (c *secrets) String() string {
	switch {
	case c.path == "":
		return "the server's environment"
	case c.profile != "":
		return fmt.Sprintf("profile %s of %s", c.profile, c.path)
	}
	return c.path
}

// IsExpired is always true, so that every call picks up rotated credentials.
func (c *secrets) IsExpired() bool { return true }

// profile is a section of a credentials file. Settings from different sections are never mixed.
type profile struct {
	name     string            // empty for settings before the first section
	settings map[string]string // keys are lower case
}

// keyID is the setting that makes a profile usable.
const keyID = "aws_access_key_id"

// profileOf returns the named profile. Without a name it returns "default", or else the first usable one.
func profileOf(text, name string) (*profile, error) {
	list := profiles(text)
	if name == "" {
		usable := slices.DeleteFunc(list, func(p *profile) bool { return p.settings[keyID] == "" })
		if len(usable) == 0 {
			return nil, errors.New("it has no aws_access_key_id")
		}
		if i := slices.IndexFunc(usable, func(p *profile) bool { return p.name == "default" }); i >= 0 {
			return usable[i], nil
		}
		return usable[0], nil
	}
	var names []string
	for _, p := range list[1:] {
		if p.name == name {
			return p, nil
		}
		names = append(names, p.name)
	}
	return nil, fmt.Errorf("it has no profile %q, but %q", name, names)
}

// profiles parses "name = value" lines by section. The first result holds the lines before any section.
func profiles(text string) []*profile {
	p := &profile{settings: map[string]string{}}
	list := []*profile{p}
	for line := range strings.Lines(strings.TrimPrefix(text, "\ufeff")) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "[") {
			name, _, _ := strings.Cut(line[1:], "]")
			name = strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(name), "profile "))
			p = &profile{strings.Trim(name, `"'`), map[string]string{}}
			list = append(list, p)
			continue
		}
		key, value, ok := strings.Cut(strings.TrimPrefix(line, "export "), "=")
		key = strings.ToLower(strings.TrimSpace(key))
		if _, twice := p.settings[key]; ok && !twice && !strings.HasPrefix(line, "#") && !strings.HasPrefix(line, ";") {
			p.settings[key] = strings.Trim(strings.TrimSpace(value), `"'`)
		}
	}
	return list
}
