package commands

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/BurntSushi/toml"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/redact"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/setup"
	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"
)

// Comes from: an operator who has met a bug. Does: collects what this host and its server know, and passes all of it
// through package redact. Goes to: one .tar.gz file.

const (
	// partMax bounds each file of the bug report, in bytes before redaction. A longer log loses its beginning.
	partMax = 8 << 20
	// logLines bounds the lines that are taken from systemd's journal.
	logLines = "20000"
	// logFilesMax is how many times --log-file may be given.
	logFilesMax = 8
)

func init() {
	//fleet:skip report: it collects the host's logs and devices
	register("", 230, reportCommand)
}

func reportCommand() *cli.Command {
	return &cli.Command{
		Name:      "report",
		Usage:     "write an archive for a bug report",
		UsageText: "blockrepl report [--output FILE] [--log-file FILE] [--config FILE]",
		Description: `Writes one .tar.gz with the versions, the status and events of the cluster, and this
host's metrics, log, disks and configuration. It sends nothing anywhere, and only you can
read the file. If the server is down, it takes the events from the data directory.

It omits keys, tokens, credentials, the archive's address, the hook's command and output,
the environment, and the content of volumes. It keeps names and addresses of servers,
volumes and clients, so look through it before you publish it.

The log comes from systemd; name any other with --log-file. Each part is cut to 8 MiB.

EXAMPLES:
   blockrepl report
   blockrepl report --output /tmp/report.tar.gz --log-file /var/log/blockrepl.log

EXIT STATUS:
   0 written, even if parts are missing   1 an error   2 wrong usage`,
		Flags: adminFlags(
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "write to `FILE`, which must be new (default: blockrepl-report-TIME.tar.gz)"},
			&cli.StringSliceFlag{Name: "log-file", Usage: "add the end of the log in `FILE`"},
		),
		Action: localAction(noArguments, writeReport),
	}
}

// bugReport holds the files of a bug report. Their secrets are removed last, when all secrets are known.
type bugReport struct {
	secrets redact.Redactor
	parts   []reportPart
	missing []string
}

type reportPart struct{ name, text string }

// add adds a file to the bug report. If err is not nil, it records why the file is missing instead.
func (r *bugReport) add(name, text string, err error) {
	if err != nil {
		r.missing = append(r.missing, name+": "+err.Error())
	} else {
		r.parts = append(r.parts, reportPart{name, text})
	}
}

func writeReport(c *cli.Context) error {
	if len(c.StringSlice("log-file")) > logFilesMax {
		return term.Usagef("report: at most %d logs are allowed", logFilesMax)
	}
	name := "blockrepl-report-" + time.Now().UTC().Format("20060102-150405")
	path := cmp.Or(c.String("output"), name+".tar.gz")
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return fmt.Errorf("report: %w; name another file with --output", err)
	}
	r := collectReport(c)
	if err := errors.Join(r.write(f, name), f.Close()); err != nil {
		return errors.Join(fmt.Errorf("report: %w", err), os.Remove(path))
	}
	return output(c, map[string]any{"file": path, "missing": append([]string{}, r.missing...)}, func(w io.Writer) {
		for _, text := range r.missing {
			fmt.Fprintln(w, "missing: "+text)
		}
		fmt.Fprintf(w, "wrote %s; it has names and addresses, but no keys and no content of volumes\n", path)
	})
}

// serverPlaces holds the paths of a server's configuration file and data directory.
type serverPlaces struct {
	Path string // the configuration file; only a running server reports it
	Data string `toml:"data"`
}

func collectReport(c *cli.Context) *bugReport {
	r := new(bugReport)
	r.secrets.LearnEnvironment(os.Environ())
	r.add("versions.txt", hostVersions(), nil)
	running, err := r.askServer(c)
	if err != nil {
		r.add("the server's answers", "", err)
	}
	text, err := config.ReadText(cmp.Or(c.String("config"), running.Path, config.DefaultFile))
	data := cmp.Or(r.addConfig("blockrepl.toml", text, err).Data, config.Default().Data)
	stored := (&config.Config{Data: cmp.Or(running.Data, data)}).ClusterArchive()
	r.addArchiveSetting("archive-stored.toml", stored.Values())
	for _, name := range []string{"events.old", "events"} {
		if text, err := readEnd(filepath.Join(cmp.Or(running.Data, data), name)); name == "events" || err == nil {
			r.add(name+".txt", text, err)
		}
	}
	if text, err := disks.Describe(disks.OS{Files: datadir.OSFiles{}}, cmp.Or(running.Data, data)); text != "" {
		r.add("disks.txt", text, err)
	}
	for i, path := range c.StringSlice("log-file") {
		text, err := readEnd(path)
		r.add(fmt.Sprintf("log-%d.txt", i+1), text, err)
	}
	if setup.UnderSystemd() {
		text, err := systemdLog(c.Context, c.Duration("timeout"))
		r.add("log.txt", text, err)
	} else if !c.IsSet("log-file") {
		r.add("log.txt", "", errors.New("systemd does not run here; name the server's log with --log-file"))
	}
	return r
}

func hostVersions() string {
	var u unix.Utsname
	_ = unix.Uname(&u)                           // it cannot fail
	release, _ := os.ReadFile("/etc/os-release") // optional
	return fmt.Sprintf("blockrepl %s (%s, %s) %s %s/%s\nLinux %s, %d processors\n%s\n\n%s", version, commit, date, runtime.Version(), runtime.GOOS, runtime.GOARCH,
		unix.ByteSliceToString(u.Release[:]), runtime.NumCPU(), time.Now().Format(time.RFC3339), release)
}

// addConfig adds a configuration to the bug report, without its secrets, and returns the paths that it names. If err is
// not nil, it records that the configuration is missing.
func (r *bugReport) addConfig(name, text string, err error) (p serverPlaces) {
	if err == nil {
		_, _ = toml.Decode(text, &p) // secrets.Config reports a syntax error
		text, err = r.secrets.Config(text)
	}
	r.add(name, text, err)
	return p
}

// addArchiveSetting adds the cluster's archive setting to the bug report, if there is one. It takes the form of a
// configuration, so that the same secrets are withheld from the whole report.
func (r *bugReport) addArchiveSetting(name string, values map[string]string) {
	if values["url"] != "" {
		text, err := toml.Marshal(map[string]any{"archive": values})
		r.addConfig(name, string(text), err)
	}
}

// askServer adds the running server's configuration, status, events and metrics to the bug report, all within one
// --timeout. It returns the server's paths if the server runs on this host.
func (r *bugReport) askServer(c *cli.Context) (p serverPlaces, err error) {
	w, err := targetOf(c)
	if err != nil {
		// Omit err, because it may quote the configuration file.
		return p, errors.New("the server's address cannot be read from the options and the configuration")
	}
	a, err := newAdmin(c)
	if err != nil {
		return p, err
	}
	defer a.Close()
	ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
	defer cancel()
	text, err := fetch(ctx, a, "/v1/config")
	if _, silent := errors.AsType[*client.NoAnswerError](err); silent {
		return p, err
	}
	if places := r.addConfig("running.toml", text, err); w.Host == "" && a.Server == "" {
		p = places
	}
	for _, q := range [][2]string{
		{"status.json", "/v1/status?cluster"}, {"events.json", "/v1/events/log"}, {"notes.json", "/v1/events"},
		{"moves.json", "/v1/moves"}, {"metrics.txt", "/metrics"},
	} {
		text, err := fetch(ctx, a, q[1])
		r.add(q[0], text, err)
	}
	if setting, err := a.ArchiveSetting(ctx); err == nil { // only an admin may read it
		r.addArchiveSetting("archive.toml", setting.Values)
	}
	return p, nil
}

func fetch(ctx context.Context, a *client.Client, path string) (string, error) {
	body, err := a.Get(ctx, path)
	if err != nil {
		return "", err
	}
	defer body.Close()
	text, err := io.ReadAll(io.LimitReader(body, partMax))
	return string(text), err
}

// readEnd returns the last lines of a file that fit into partMax.
func readEnd(path string) (string, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0) // opening a named pipe must not block
	if err != nil {
		return "", err
	}
	defer f.Close()
	st, err := f.Stat()
	if err != nil {
		return "", err
	}
	if !st.Mode().IsRegular() {
		return "", fmt.Errorf("%s is not a file", path)
	}
	var end lastLines
	_, err = io.Copy(&end, io.NewSectionReader(f, max(0, st.Size()-partMax-1), partMax+1))
	return end.String(), err
}

// lastLines keeps the end of what is written to it.
type lastLines struct{ b []byte }

func (l *lastLines) Write(p []byte) (int, error) {
	l.b = append(l.b, p...)
	if len(l.b) > 2*partMax {
		l.b = append(l.b[:0], l.b[len(l.b)-partMax-1:]...)
	}
	return len(p), nil
}

// String returns the last lines written, at most partMax bytes. It drops a partial first line, because redaction might
// not recognize a truncated secret.
func (l *lastLines) String() string {
	if len(l.b) <= partMax {
		return string(l.b)
	}
	_, whole, _ := bytes.Cut(l.b[len(l.b)-partMax-1:], []byte("\n"))
	return string(whole)
}

// systemdLog returns the newest lines of all our units.
func systemdLog(ctx context.Context, timeout time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var end lastLines
	cmd := exec.CommandContext(ctx, "journalctl", "--unit=blockrepl*", "--lines="+logLines, "--output=short-iso-precise", "--no-pager")
	cmd.Stdout = &end
	cmd.WaitDelay = time.Second
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("journalctl: %w", err)
	}
	return end.String(), nil
}

// write writes the bug report's files, redacted, to w as a .tar.gz in which they are below dir.
func (r *bugReport) write(w io.Writer, dir string) error {
	if len(r.missing) > 0 {
		r.add("missing.txt", strings.Join(r.missing, "\n")+"\n", nil)
	}
	zipped := gzip.NewWriter(w)
	out := tar.NewWriter(zipped)
	for _, p := range r.parts {
		clean := r.secrets.Text
		if filepath.Ext(p.name) == ".json" {
			clean = r.secrets.JSON
		}
		text := clean(p.text)
		if err := out.WriteHeader(&tar.Header{Name: dir + "/" + p.name, Mode: 0o600, Size: int64(len(text)), ModTime: time.Now()}); err != nil {
			return err
		}
		if _, err := io.WriteString(out, text); err != nil {
			return err
		}
	}
	return errors.Join(out.Close(), zipped.Close())
}
