package localpage

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

func start(t *testing.T) *Server {
	s, err := Listen(0, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "page ", r.URL.Path) }))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() { ended <- s.Serve(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return s
}

func newBrowser() *http.Client {
	jar, _ := cookiejar.New(nil) // cannot fail without options
	return &http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true}}
}

// want sends a request with the given names and values of headers, checks the answer, and returns the final address.
func want(t *testing.T, browser *http.Client, method, address string, status int, text string, headers ...string) string {
	t.Helper()
	r, err := http.NewRequest(method, address, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Add(headers[i], headers[i+1])
	}
	r.Host = r.Header.Get("Host")
	answer, err := browser.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	body, _ := io.ReadAll(answer.Body)
	if answer.StatusCode != status || !strings.Contains(string(body), text) {
		t.Errorf("%s %s %q: got %d %q, want %d %q", method, address, headers, answer.StatusCode, body, status, text)
	}
	return answer.Request.URL.String()
}

func TestLinkWorksOnce(t *testing.T) {
	s := start(t)
	first, second := newBrowser(), newBrowser()
	want(t, second, "GET", s.Link()+"x", 403, "incomplete")
	want(t, second, "GET", s.Link(), 403, "Open this page as", "Host", "rebind.example:"+s.port)
	want(t, second, "HEAD", s.Link(), 503, "")
	want(t, second, "GET", s.Link(), 503, "when you open it", "Sec-Purpose", "prefetch;prerender")
	page := want(t, first, "GET", s.Link(), 200, "page /")
	if strings.Contains(page, s.token) {
		t.Errorf("the address %s keeps the link's secret", page)
	}
	want(t, first, "GET", page+"web/news", 200, "page /web/news")
	want(t, second, "GET", s.Link(), 403, "used already")
	want(t, second, "GET", page, 403, "no session")
	want(t, second, "GET", page, 403, "no session", "Cookie", cookieName+"="+s.token)
}

func TestSessionIsUselessToOtherPortsAndSites(t *testing.T) {
	s := start(t)
	browser := newBrowser()
	page := want(t, browser, "GET", s.Link(), 200, "page /")
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.SetCookie(w, &http.Cookie{Name: cookieName, Value: "other", Path: "/"})
		fmt.Fprintf(w, "%d cookies", len(r.Cookies()))
	}))
	defer other.Close()
	want(t, browser, "GET", other.URL, 200, "0 cookies")
	want(t, browser, "POST", page, 200, "page /", "Origin", "http://127.0.0.1:"+s.port, "Cookie", cookieName+"=first")
	for _, origin := range []string{other.URL, "null"} {
		want(t, browser, "POST", page, 403, "other sites", "Origin", origin)
	}
	session := cookieName + "=" + s.session
	for _, host := range []string{"rebind.example:" + s.port, "127.0.0.1:1"} {
		want(t, newBrowser(), "GET", page, 403, "Open this page as", "Host", host, "Cookie", session)
	}
	want(t, newBrowser(), "GET", "http://127.0.0.1:"+s.port+"/", 403, "no session", "Cookie", session)
}

func TestOtherUserCannotUseTheLink(t *testing.T) {
	s := start(t)
	if os.Geteuid() != 0 || s.NoUserCheck != nil {
		t.Skip("needs root, and a kernel that names the owner of a connection")
	}
	link, _ := url.Parse(s.Link())
	script := fmt.Sprintf(`exec 3<>/dev/tcp/127.0.0.1/%s; printf 'GET %s HTTP/1.0\r\nHost: %s\r\n\r\n' >&3; cat <&3`, s.port, link.RequestURI(), link.Host)
	cmd := exec.Command("bash", "-c", script)
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	if out, err := cmd.CombinedOutput(); !strings.Contains(string(out), "may not use this port") {
		t.Errorf("another user gets %q, %v", out, err)
	}
	want(t, newBrowser(), "GET", s.Link(), 200, "page /")
}
