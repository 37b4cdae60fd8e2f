package e2e

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// browserWait bounds one step of the browser, including its start on a busy host.
const browserWait = 2 * time.Minute

type object = map[string]any

// browser is one tab of a headless Chromium, driven by the DevTools protocol over a pipe. A script error or a
// violation of the content security policy fails the test.
type browser struct {
	c        *cluster
	to, from *os.File
	replies  *bufio.Reader
	session  string
	calls    int
	loads    int // pages loaded so far
}

func startBrowser(c *cluster) *browser {
	t := c.t
	args := []string{"--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update",
		"--disable-sync", "--disable-dev-shm-usage", "--disable-extensions", "--disable-features=BackForwardCache,RenderDocument,AutofillServerCommunication",
		"--disable-popup-blocking", "--hide-scrollbars", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--no-startup-window", "--remote-debugging-pipe", "--user-data-dir=" + t.TempDir()}
	if os.Geteuid() == 0 { // it refuses to run in its sandbox then
		args = append(args, "--no-sandbox")
	}
	pipe := func() (r, w *os.File) {
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { r.Close(); w.Close() })
		return r, w
	}
	in, to := pipe()
	from, out := pipe()
	var log strings.Builder
	cmd := exec.Command("chromium", args...)
	cmd.ExtraFiles, cmd.Stderr, cmd.WaitDelay = []*os.File{in, out}, &log, 5*time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	out.Close()
	b := &browser{c: c, to: to, from: from, replies: bufio.NewReader(from)}
	t.Cleanup(func() {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		if cmd.Wait(); b.session == "" {
			t.Logf("chromium: %s", &log)
		}
	})
	var tab struct{ TargetID, SessionID string }
	b.call("Target.createTarget", object{"url": "about:blank"}, &tab)
	b.call("Target.attachToTarget", object{"targetId": tab.TargetID, "flatten": true}, &tab)
	b.session = tab.SessionID
	for _, domain := range []string{"Runtime", "Log", "Page"} {
		b.call(domain+".enable", object{}, nil)
	}
	b.call("Emulation.setTimezoneOverride", object{"timezoneId": "Asia/Tokyo"}, nil)
	b.display(1200, "light")
	return b
}

type browserMessage struct {
	ID                    int
	Method                string
	Params, Result, Error json.RawMessage
}

func (b *browser) receive() (m browserMessage) {
	t := b.c.t
	t.Helper()
	b.from.SetReadDeadline(time.Now().Add(browserWait))
	text, err := b.replies.ReadBytes(0)
	if err == nil {
		err = json.Unmarshal(text[:len(text)-1], &m)
	}
	switch {
	case err != nil || m.Error != nil:
		t.Fatalf("browser: %v %s", err, m.Error)
	case m.Method == "Page.loadEventFired":
		b.loads++
	case m.Method == "Runtime.exceptionThrown", m.Method == "Log.entryAdded" && strings.Contains(string(m.Params), `"source":"security"`):
		t.Errorf("the browser complains: %s", m.Params)
	}
	return m
}

func (b *browser) call(method string, params object, result any) {
	b.c.t.Helper()
	b.calls++
	request := object{"id": b.calls, "method": method, "params": params}
	if b.session != "" {
		request["sessionId"] = b.session
	}
	text, err := json.Marshal(request)
	if err == nil {
		_, err = b.to.Write(append(text, 0))
	}
	var m browserMessage
	for err == nil && m.ID != b.calls {
		m = b.receive()
	}
	if err == nil && result != nil {
		err = json.Unmarshal(m.Result, result)
	}
	if err != nil {
		b.c.t.Fatalf("%s: %v", method, err)
	}
}

// eval returns the value of a script, in which $ and $$ select elements.
func (b *browser) eval(format string, args ...any) string {
	b.c.t.Helper()
	var r struct {
		Result           struct{ Value any }
		ExceptionDetails json.RawMessage
	}
	script := fmt.Sprintf(format, args...)
	b.call("Runtime.evaluate", object{"expression": script, "includeCommandLineAPI": true, "returnByValue": true}, &r)
	if r.ExceptionDetails != nil {
		b.c.t.Fatalf("%s: %s\n%s", script, r.ExceptionDetails, b.text("body"))
	}
	return fmt.Sprint(r.Result.Value)
}

func (b *browser) text(selector string) string {
	return b.eval(`$(%q)?.innerText ?? ""`, selector)
}

// load calls a method that leaves the page, and waits for the next one.
func (b *browser) load(method string, params object) {
	b.c.t.Helper()
	before := b.loads
	for b.call(method, params, nil); b.loads == before; {
		b.receive()
	}
}

func (b *browser) open(addr, query string) {
	b.c.t.Helper()
	b.load("Page.navigate", object{"url": "http://" + addr + "/" + query})
}

// press activates a link or button with the keyboard.
func (b *browser) press(selector string) {
	b.c.t.Helper()
	b.await(selector, "")
	b.eval(`$(%q).focus()`, selector)
	b.load("Input.dispatchKeyEvent", object{"type": "keyDown", "key": "Enter", "text": "\r", "windowsVirtualKeyCode": 13})
}

func (b *browser) enter(name, value string) {
	b.c.t.Helper()
	b.eval(`$("[name=%s]").value = %q`, name, value)
}

// await waits until an element's text matches a pattern, without reloading the page.
func (b *browser) await(selector, pattern string) {
	b.c.t.Helper()
	b.c.awaitOr(soon, selector+" matches "+pattern, func() bool {
		return b.eval(`$$(%q).some(e => RegExp(%q).test(e.innerText))`, selector, pattern) == "true"
	}, func() string { return b.text("body") })
}

func (b *browser) display(width int, scheme string) {
	b.call("Emulation.setDeviceMetricsOverride", object{"width": width, "height": 700, "deviceScaleFactor": 1, "mobile": false}, nil)
	b.call("Emulation.setEmulatedMedia", object{"features": []object{{"name": "prefers-color-scheme", "value": scheme}}}, nil)
}

// inspect checks that no name became HTML, that every control has a label, and that the page fits a phone. The
// charts are left out, because they fit only after a delay. It saves screenshots if BLOCKREPL_PICTURES names a directory.
func (b *browser) inspect(name string) {
	t := b.c.t
	t.Helper()
	b.display(390, "light")
	if faults := b.eval(`[...$$("img"),
		...$$("a, button").filter(e => !e.textContent.trim()),
		...$$("select, input:not([type=hidden])").filter(e => !e.labels.length && !e.ariaLabel),
		...$$("main *:not(#charts *)").filter(e => e.getBoundingClientRect().right > 390)].map(e => e.outerHTML).join()`); faults != "" {
		t.Errorf("%s: %.1000s", name, faults)
	}
	save := func(look string) {
		if dir := os.Getenv("BLOCKREPL_PICTURES"); dir != "" {
			var shot struct{ Data []byte }
			b.call("Page.captureScreenshot", object{"captureBeyondViewport": true}, &shot)
			if err := os.WriteFile(filepath.Join(dir, name+"-"+look+".png"), shot.Data, 0o644); err != nil {
				t.Error(err)
			}
		}
	}
	save("phone")
	for _, scheme := range []string{"dark", "light"} {
		b.display(1200, scheme)
		save(scheme)
	}
}
