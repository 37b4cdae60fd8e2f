package term

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"strings"
)

// Prompt asks the user questions.
type Prompt struct {
	in  *bufio.Scanner
	out io.Writer
	Err error // the first read error; once it is set, Ask returns ""
}

// NewPrompt returns a Prompt that writes questions to out and reads answers from in.
func NewPrompt(in io.Reader, out io.Writer) *Prompt {
	return &Prompt{in: bufio.NewScanner(in), out: out}
}

// Ask repeats the question until check accepts the answer or the input ends.
func (q *Prompt) Ask(question string, check func(string) error) string {
	for q.Err == nil {
		fmt.Fprint(q.out, question+" ")
		if !q.in.Scan() {
			fmt.Fprintln(q.out)
			q.Err = cmp.Or(q.in.Err(), fmt.Errorf("no answer: %w", io.ErrUnexpectedEOF))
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
