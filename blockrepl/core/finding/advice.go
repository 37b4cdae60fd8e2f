package finding

import (
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

var placeholder = regexp.MustCompile(`\b(ADDRESS|DATA|FILE|HOST|ID|NAME|NEW|SERVER|SIZE|TAGS|URL|VOLUME)\b`)

// Run returns the advice to run an operation, such as Run("volume promote", "db", "--server", "b"). A
// refusal includes it with the verb %v. A test of package commands has the command line parse each call of Run.
func Run(operation string, arguments ...string) client.Advice {
	step := client.AdviceStep{Operation: operation, Arguments: arguments}
	for _, word := range arguments {
		step.Placeholders = append(step.Placeholders, placeholder.FindAllString(word, -1)...)
	}
	return client.Advice{Text: step.String(), Steps: []client.AdviceStep{step}}
}

// Manual returns advice that names no operation.
func Manual(text string) client.Advice { return client.Advice{Text: text} }

// Advise is like fmt.Sprintf. An argument that is a client.Advice gives its text to a verb %v, and its steps to the
// result.
func Advise(format string, args ...any) client.Advice {
	return client.Advice{Text: fmt.Sprintf(format, args...), Steps: stepsIn(args)}
}

func stepsIn(args []any) (steps []client.AdviceStep) {
	for _, arg := range args {
		if part, ok := arg.(client.Advice); ok {
			steps = append(steps, part.Steps...)
		}
	}
	return steps
}

// Errorf is like fmt.Errorf, but keeps the steps of each argument that is a client.Advice; see StepsOf.
func Errorf(format string, args ...any) error {
	return &advisedError{fmt.Errorf(format, args...), stepsIn(args)}
}

type advisedError struct {
	error
	steps []client.AdviceStep
}

func (e *advisedError) Unwrap() error { return e.error }

// StepsOf returns the operations that the text of err advises. The error may have come from another server.
func StepsOf(err error) (steps []client.AdviceStep) {
	if e, ok := errors.AsType[*advisedError](err); ok {
		return slices.Concat(StepsOf(e.error), e.steps)
	}
	if e, ok := errors.AsType[*client.CommandError](err); ok && e.Steps != nil {
		return *e.Steps
	}
	return nil
}

// If returns "if fact: advice", where fact is something that only the operator can know.
func If(fact string, advice client.Advice) client.Advice {
	return Advise("if %s: %v", fact, Asserting(fact, advice))
}

// Asserting makes the steps depend on fact. The caller's text must name the fact.
func Asserting(fact string, advice client.Advice) client.Advice {
	return eachStep(advice, func(s *client.AdviceStep) { s.If = fact })
}

// On notes that one of the servers must get the steps. The caller's text must name them.
func On(servers []string, advice client.Advice) client.Advice {
	return eachStep(advice, func(s *client.AdviceStep) { s.On = servers })
}

func eachStep(advice client.Advice, change func(*client.AdviceStep)) client.Advice {
	advice.Steps = slices.Clone(advice.Steps)
	for i := range advice.Steps {
		change(&advice.Steps[i])
	}
	return advice
}

// Join puts the separator between the parts that are not empty.
func Join(separator string, parts ...client.Advice) (all client.Advice) {
	for _, part := range parts {
		if all.Text == "" {
			all = part
		} else if part.Text != "" {
			all = Advise("%v%s%v", all, separator, part)
		}
	}
	return all
}
