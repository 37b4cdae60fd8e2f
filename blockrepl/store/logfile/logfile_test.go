package logfile_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
)

func TestLinesKeepTheirBytesAndShowDamage(t *testing.T) {
	for _, c := range []struct {
		form       logfile.Lines
		text, want string
	}{
		{logfile.CRCLines, "123456789", "e3069283 123456789\n"},
		{logfile.CRCLines, "", "00000000 \n"},
		{logfile.XXH3Lines, "", "2d06800538d394c2 \n"},
	} {
		line := c.form.Append(nil, []byte(c.text))
		if text, ok := c.form.Parse(line); string(line) != c.want || !ok || string(text) != c.text {
			t.Errorf("got %q, which reads as %q, %v; want %q", line, text, ok, c.want)
		}
		for i := range line {
			damaged := slices.Clone(line)
			damaged[i] ^= 1
			_, tornPasses := c.form.Parse(line[:i])
			if _, passes := c.form.Parse(damaged); passes || tornPasses {
				t.Errorf("%q passes with damage or an end at byte %d", line, i)
			}
		}
	}
}

// framesIn returns the intact frames of a log whose frames have one byte of fields.
func framesIn(end logfile.End, log []byte) (frames []string) {
	for in := bytes.NewReader(log); ; {
		body, next, ok := end.ReadFrame(in, 1, new(bytes.Buffer))
		if !ok {
			return frames
		}
		frames, end = append(frames, string(body)), next
	}
}

func TestFramesEndAtTheFirstDamage(t *testing.T) {
	start := logfile.Start([]byte("salt"), "header")
	end := start
	first := end.AppendFrame(nil, []byte("1"), []byte("one"))
	log := end.AppendFrame(slices.Clone(first), []byte("2"), []byte("two"))
	if got := framesIn(start, log); !slices.Equal(got, []string{"1one", "2two"}) || end.Off != int64(len("header")+len(log)) {
		t.Fatalf("got %q and the end %d from %x", got, end.Off, log)
	}
	for i := range log {
		damaged := slices.Clone(log)
		damaged[i] ^= 1
		if want := i / len(first); len(framesIn(start, damaged)) != want || len(framesIn(start, log[:i])) != want {
			t.Errorf("damage or an end at byte %d does not leave %d frames", i, want)
		}
	}
	if got := framesIn(logfile.Start([]byte("other"), "header"), log); got != nil {
		t.Errorf("another salt reads %q", got)
	}
	end = start
	copy(log, end.AppendFrame(nil, []byte("1"), []byte("new")))
	if got := framesIn(start, log); !slices.Equal(got, []string{"1new"}) {
		t.Errorf("got %q, want no remnant behind the new frame", got)
	}
}

func appendTwice(disk *sumstest.Disk) error {
	if err := logfile.Append(disk, "log", 0, []byte("one")); err != nil {
		return err
	}
	return logfile.Append(disk, "log", 3, []byte("two"))
}

func TestAppendOutlivesAPowerCut(t *testing.T) {
	disk := sumstest.New()
	if err := appendTwice(disk); err != nil {
		t.Fatal(err)
	}
	for seed := range uint64(20) {
		if got, err := logfile.Read(disk.Cut(rand.New(rand.NewPCG(seed, 0))), "log", 0, 100); err != nil || string(got) != "onetwo" {
			t.Fatalf("power cut %d leaves %q, %v", seed, got, err)
		}
	}
}

func TestAppendReportsAFailureOfAnyCall(t *testing.T) {
	for failing, calls := 1, 1; failing <= calls+1; failing++ {
		disk := sumstest.New()
		calls = 0
		disk.Before = func(string, string) error {
			calls++
			if calls == failing {
				return syscall.ENOSPC
			}
			return nil
		}
		if err := appendTwice(disk); errors.Is(err, syscall.ENOSPC) != (calls >= failing) {
			t.Errorf("call %d of %d fails: got %v", failing, calls, err)
		}
	}
}
