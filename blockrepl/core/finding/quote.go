package finding

import (
	"regexp"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// shellWord matches a word of a command within a sentence. Punctuation ends it, unless it is quoted or within a list.
const shellWord = `(?:'[^']*'|\\'|,\w|[^\s;,()'` + "`" + `])+`

var (
	argument  = regexp.MustCompile(shellWord)
	command   = regexp.MustCompile(`blockrepl ([a-z]+)(?: ` + shellWord + `)*`)
	condition = regexp.MustCompile(`(?i)\bif ([^;:,]+)[^;]*$`)
	unquote   = strings.NewReplacer(`\'`, `'`, `'`, "")

	// groups are the commands whose next word belongs to the operation's name.
	groups = []string{"backup", "backup archive", "cert", "disk", "docker", "journal", "project", "server", "share", "snapshot", "volume", "volume member"}
	// prose has the words that follow the program's name in a sentence, as in "upgrade blockrepl on server a".
	prose = []string{"on", "there"}
)

// warning follows each command against which release 0.5.0 warns.
const warning = "` would destroy"

// commandsIn returns the start and the end of each command that a text advises.
func commandsIn(text string) (spans [][2]int) {
	for _, m := range command.FindAllStringSubmatchIndex(text, -1) {
		if !slices.Contains(prose, text[m[2]:m[3]]) && !strings.HasPrefix(text[m[1]:], warning) {
			spans = append(spans, [2]int{m[0], m[1]})
		}
	}
	return spans
}

// Sent returns the advice of a report that has both forms. A server of release 0.5.0 sends only the text.
func Sent(advice *client.Advice, text string) client.Advice {
	if advice == nil {
		return Quote(text)
	}
	return *advice
}

// Quote returns advice that a server of release 0.5.0 has sent as text. It reads the steps from the text.
// Code that knows the operation calls Run instead.
func Quote(text string) client.Advice {
	advice := client.Advice{Text: text}
	fact := ""
	end := 0
	for _, span := range commandsIn(text) {
		before := text[end:span[0]]
		end = span[1]
		if m := condition.FindStringSubmatch(before); m != nil {
			fact = m[1]
		} else if between := strings.Trim(before, ";,: "); between != "" && between != "then" {
			fact = ""
		}
		words := argument.FindAllString(text[span[0]:end], -1)[1:]
		for i := range words {
			words[i] = unquote.Replace(words[i])
		}
		n := 1
		for n < len(words) && slices.Contains(groups, strings.Join(words[:n], " ")) {
			n++
		}
		advice.Steps = append(advice.Steps, Asserting(fact, Run(strings.Join(words[:n], " "), words[n:]...)).Steps...)
	}
	return advice
}
