package term

import (
	"bufio"
	"fmt"
	"io"
	"strings"
)

// Prompt asks a person, again until an answer is good.
type Prompt struct {
	in  *bufio.Scanner
	out io.Writer
	Err error // the first, as when the terminal is closed; then nothing is asked any more
}

func NewPrompt(in io.Reader, out io.Writer) *Prompt {
	return &Prompt{in: bufio.NewScanner(in), out: out}
}

func (q *Prompt) Ask(question string, check func(string) error) string {
	for q.Err == nil {
		fmt.Fprint(q.out, question+" ")
		if !q.in.Scan() {
			fmt.Fprintln(q.out)
			if q.Err = q.in.Err(); q.Err == nil {
				q.Err = fmt.Errorf("no answer: %w", io.ErrUnexpectedEOF)
			}
			break
		}
		answer := strings.TrimSpace(q.in.Text())
		err := check(answer)
		if err == nil {
			return answer
		}
		fmt.Fprintf(q.out, "   %v\n", err)
	}
	return ""
}
