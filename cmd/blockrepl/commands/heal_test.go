package commands

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/setup"
)

func TestSetParsesPlacementOptions(t *testing.T) {
	for words, want := range map[string]string{
		"heal_after=2d tags=ssd,fast apart=rack": `"heal_after_seconds":172800,"tags":["fast","ssd"],"apart":"rack"}`,
		"heal_after=off tags=off apart=off":      `"heal_after_seconds":0,"tags":[],"apart":""}`,
		"keep=1GiB":                              `"keep_bytes":1073741824}`, // servers before 0.2.0 reject unknown fields
		"heal_after=":                            "want a time",
		"heal_after=366d":                        "want a time",
		"tags=ssd,a/b":                           `tag "a/b"`,
		"apart=zone,rack":                        `apart "zone,rack"`,
	} {
		in, err := parseSet(strings.Fields(words))
		got, _ := json.Marshal(in.Values.Set())
		if err != nil {
			got = []byte(err.Error())
		}
		if !strings.Contains(string(got), want) {
			t.Errorf("%s: got %s, want %s", words, got, want)
		}
	}
}

func TestBadPlacementKeysAreRejected(t *testing.T) {
	for line, want := range map[string]string{
		`place = "north"`:          "want labels",
		`place = { zone = "a b" }`: `zone "a b"`,
		`tags = ["a,b"]`:           `tag "a,b"`,
		`moves_per_cluster = 0`:    "at least 1",
	} {
		if _, err := setup.ParseConfig("cluster = \"lab\"\nid = \"a\"\n" + line); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", line, err, want)
		}
	}
}
