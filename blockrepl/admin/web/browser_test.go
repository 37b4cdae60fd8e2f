package web

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"
)

// The script draws the charts and breaks no rule of the policy, as a real browser sees it.
func TestPageRunsInABrowser(t *testing.T) {
	chromium, err := exec.LookPath("chromium")
	if err != nil {
		if os.Getenv("CI") != "" {
			t.Fatal(err)
		}
		t.Skip("needs chromium")
	}
	h, looked := New(unhealthy()), make(chan struct{})
	var once sync.Once
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/":
			h.ServeHTTP(w, r)
			// The browser prints the page when all of it is loaded, this too.
			_, _ = io.WriteString(w, `<script defer src="/last.js"></script>`)
		case "/last.js":
			select {
			case <-looked:
			case <-r.Context().Done():
			}
		case Path + "news":
			h.ServeHTTP(&secondWrite{w, func() { once.Do(func() { close(looked) }) }, 0}, r)
		default:
			h.ServeHTTP(w, r)
		}
	}))
	defer s.Close()
	args := []string{"--headless=new", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update",
		"--disable-sync", "--disable-dev-shm-usage", "--user-data-dir=" + t.TempDir(), "--enable-logging=stderr", "--dump-dom"}
	if os.Geteuid() == 0 { // it refuses to run in its sandbox then
		args = append(args, "--no-sandbox")
	}
	var errs strings.Builder
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, chromium, append(args, s.URL)...)
	cmd.Stderr = &errs
	cmd.WaitDelay = time.Second // its children hold the pipes
	dom, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %s", err, errs.String())
	}
	for _, line := range strings.Split(errs.String(), "\n") {
		if strings.Contains(line, "CONSOLE") {
			t.Errorf("the browser complains: %s", line)
		}
	}
	for want, n := range map[string]int{`class="uplot`: 3, "<canvas": 3, "connection refused": 1, "<img": 0, `<main id="main"`: 1} {
		if got := strings.Count(string(dom), want); got != n {
			t.Errorf("%q is there %d times, want %d:\n%s", want, got, n, dom)
		}
	}
}

// secondWrite calls done after the second update is sent; by then the first is on the page.
type secondWrite struct {
	http.ResponseWriter
	done   func()
	writes int
}

func (s *secondWrite) Write(p []byte) (int, error) {
	if s.writes++; s.writes == 2 {
		defer s.done()
	}
	return s.ResponseWriter.Write(p)
}

func (s *secondWrite) Unwrap() http.ResponseWriter { return s.ResponseWriter }
