package term

import (
	"io"
	"os"
	"strings"

	xterm "golang.org/x/term"
)

// Table aligns columns. Unlike text/tabwriter, it excludes colour codes from the widths.
type Table struct {
	w    io.Writer
	rows [][]string
}

// NewTable returns a table that Flush prints to w.
func NewTable(w io.Writer) *Table { return &Table{w: w} }

// Row adds a row. Its cells may have colours.
func (t *Table) Row(cells ...string) { t.rows = append(t.rows, cells) }

// Line adds a line that does not affect the columns.
func (t *Table) Line(text string) { t.Row(text) }

// isLine reports whether a row has a single cell. Such a row is printed as it is, and does not affect the columns.
func isLine(r []string) bool { return len(r) == 1 }

// Flush prints the rows.
func (t *Table) Flush() { PrintLines(t.w, t.Lines()) }

// Lines renders the rows, with two spaces between columns and none trailing, and resets the table.
func (t *Table) Lines() []string {
	var widths []int
	for _, r := range t.rows {
		if isLine(r) {
			continue
		}
		for i, c := range r {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			widths[i] = max(widths[i], visible(c))
		}
	}
	lines := make([]string, 0, len(t.rows))
	for _, r := range t.rows {
		if isLine(r) {
			lines = append(lines, r[0])
			continue
		}
		var b strings.Builder
		pending := ""
		for i, c := range r {
			if c != "" {
				b.WriteString(pending)
				pending = ""
				b.WriteString(c)
			}
			pending += strings.Repeat(" ", widths[i]-visible(c)+2)
		}
		lines = append(lines, b.String())
	}
	t.rows = nil
	return lines
}

// The colours that are used, as ECMA-48 parameters.
const (
	Green  = "32"
	Yellow = "33"
	Red    = "31;1"
	Bold   = "1"
	Dim    = "2"
)

// Paint wraps text in the escape codes of a colour; "" leaves it plain.
func Paint(text, colour string) string {
	if colour == "" || text == "" {
		return text
	}
	return "\x1b[" + colour + "m" + text + "\x1b[0m"
}

// IsTerminal reports whether a reader or writer is a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && xterm.IsTerminal(int(f.Fd()))
}

// Remarks returns w if it is a terminal, and otherwise a writer that discards. It is for notes and progress on
// standard error, which cron would mail and scripts take for a sign of failure.
func Remarks(w io.Writer) io.Writer {
	if IsTerminal(w) {
		return w
	}
	return io.Discard
}

// UseColour reports whether w is a colour terminal and NO_COLOR (no-color.org) is unset.
func UseColour(w io.Writer) bool {
	return os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb" && IsTerminal(w)
}
