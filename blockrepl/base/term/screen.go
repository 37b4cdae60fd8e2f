package term

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"unicode/utf8"

	xterm "golang.org/x/term"
)

// This file fits lines to the terminal and redraws the screen without flicker.

// Size returns the terminal's size, or zeroes if w is not a terminal.
func Size(w io.Writer) (width, height int) {
	f, ok := w.(*os.File)
	if !ok {
		return 0, 0
	}
	width, height, err := xterm.GetSize(int(f.Fd()))
	if err != nil {
		return 0, 0
	}
	return width, height
}

// Width returns the width at which to wrap lines for w, or 0 (no wrapping) if w is not a terminal.
func Width(w io.Writer) int {
	width, _ := Size(w)
	return width
}

// wrapMin is the narrowest width at which wrapping helps readability.
const wrapMin = 30

// Wrap breaks a text between words. A word that is too long stays whole: it may be a command to copy.
func Wrap(text string, width int) (lines []string) {
	if text == "" {
		return nil
	}
	if width < wrapMin {
		return []string{text}
	}
	line := ""
	used := 0
	for word := range strings.SplitSeq(text, " ") {
		n := visible(word)
		if used > 0 && used+1+n > width {
			lines = append(lines, strings.TrimRight(line, " "))
			line = ""
			used = 0
		}
		if used > 0 {
			line += " "
			used++
		}
		line += word
		used += n
	}
	return append(lines, line)
}

// Fold wraps an indented line and indents the continuation lines further.
func Fold(line string, width int) (lines []string) {
	if visible(line) <= width {
		return []string{line}
	}
	text := strings.TrimLeft(line, " ")
	indent := line[:len(line)-len(text)]
	for _, part := range Wrap(text, width-len(indent)-len(foldIndent)) {
		lines = append(lines, indent+part)
		if len(lines) == 1 {
			indent += foldIndent
		}
	}
	return lines
}

const foldIndent = "      "

// clip cuts a line, which may have colours, to a width.
func clip(line string, width int) string {
	if width <= 0 || utf8.RuneCountInString(line) <= width {
		return line
	}
	var b strings.Builder
	used := 0
	coloured := false
	for rest := line; rest != ""; {
		if strings.HasPrefix(rest, "\x1b[") {
			end := strings.IndexByte(rest, 'm') + 1
			if end == 0 {
				break
			}
			b.WriteString(rest[:end])
			coloured = rest[:end] != "\x1b[0m"
			rest = rest[end:]
			continue
		}
		_, n := utf8.DecodeRuneInString(rest)
		if used == width-1 && visible(rest) > 1 {
			b.WriteString("…")
			break
		}
		b.WriteString(rest[:n])
		rest = rest[n:]
		used++
	}
	if coloured {
		b.WriteString("\x1b[0m")
	}
	return b.String()
}

// colourCode matches the code that Paint writes, even if its end is cut off.
var colourCode = regexp.MustCompile(`\x1b\[[^m]*m?`)

// visible counts the characters of a line without its colours.
func visible(line string) int { return utf8.RuneCountInString(colourCode.ReplaceAllString(line, "")) }

// Screen is a live view in the terminal's alternate buffer.
type Screen struct {
	w    io.Writer
	last []string
}

// ECMA-48 and xterm control sequences. Terminals ignore those they do not support.
const (
	screenOpen  = "\x1b[?1049h\x1b[?25l" // alternate buffer, hide the cursor
	screenClose = "\x1b[?25h\x1b[?1049l"
	frameBegin  = "\x1b[?2026h\x1b[H" // begin a synchronized update, cursor home
	frameEnd    = "\x1b[J\x1b[?2026l" // erase below, end the update
	lineEnd     = "\x1b[K"            // erase to the end of the line
)

// OpenScreen switches w to the alternate buffer until Close.
func OpenScreen(w io.Writer) *Screen {
	fmt.Fprint(w, screenOpen)
	return &Screen{w: w}
}

// Draw replaces the screen's content in a single write.
func (s *Screen) Draw(lines []string, width int) {
	s.last = lines
	var b strings.Builder
	b.WriteString(frameBegin)
	for i, line := range lines {
		if i > 0 {
			b.WriteString("\r\n")
		}
		b.WriteString(clip(line, width) + lineEnd)
	}
	b.WriteString(frameEnd)
	fmt.Fprint(s.w, b.String())
}

// Close restores the terminal and prints the last frame.
func (s *Screen) Close() {
	fmt.Fprint(s.w, screenClose)
	PrintLines(s.w, s.last)
}
