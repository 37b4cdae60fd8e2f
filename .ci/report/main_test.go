package main

import (
	"strings"
	"testing"
)

func TestReportShowsFailuresAndSkipsButNoPassingOutput(t *testing.T) {
	var got strings.Builder
	run(strings.NewReader(`not JSON
{"Action":"build-output","Output":"syntax error\n"}
{"Action":"output","Package":"m/p","Test":"TestGood","Output":"noise\n"}
{"Action":"pass","Package":"m/p","Test":"TestGood"}
{"Action":"output","Package":"m/p","Test":"TestFio","Output":"    a_test.go:1: seed 7\n    a_test.go:2: needs fio\n"}
{"Action":"skip","Package":"m/p","Test":"TestFio"}
{"Action":"output","Package":"m/p","Test":"TestBad","Output":"got 1, want 2\n"}
{"Action":"fail","Package":"m/p","Test":"TestBad"}
{"Action":"output","Package":"m/p","Test":"TestHung","Output":"panic: test timed out\n"}
{"Action":"fail","Package":"m/p"}
{"Action":"pass","Package":"m/q","Elapsed":2}`), &got)
	want := `not JSON
syntax error
got 1, want 2
panic: test timed out
ok    m/q  2.0s

Skipped:
  needs fio
      p.TestFio

1 passed, 2 failed
FAILED: p.TestBad p
`
	if got.String() != want {
		t.Errorf("got:\n%s\nwant:\n%s", &got, want)
	}
}
