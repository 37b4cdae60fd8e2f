package uploader

import "testing"

func TestPhasesOfATwinGuard(t *testing.T) {
	signs := [...]sign{unreadable, noOtherBoot, otherBoot, originalHeard, wantsToAbandon, silence}
	for from, row := range map[phase][len(signs)]phase{
		unchecked: {unchecked, started, booted, outranked, unchecked, alone},
		booted:    {unchecked, started, booted, outranked, booted, alone},
		outranked: {outranked, started, booted, outranked, outranked, alone},
		started:   {started, started, started, started, listening, started},
		listening: {listening, listening, listening, listening, listening, alone},
		alone:     {alone, alone, alone, alone, alone, alone},
	} {
		for i, want := range row {
			if got := from.after(signs[i]); got != want {
				t.Errorf("phase %d after sign %d: got %d, want %d", from, signs[i], got, want)
			}
		}
	}
}
