package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strings"
	"time"
)

// A result depends on the step, its binaries, the files that it reads, and the host's programs and kernels. Go's own test
// cache works alike, but it cannot be used here: it stores no run that has flags of the test's own, it knows nothing of
// child processes, and it goes by the files' times, which differ in every clone.

// key returns the digest of the inputs that are known before the step runs.
func (r *runner) key(ctx context.Context, s step) (string, error) {
	binaries, err := r.binaries(ctx, s)
	if err != nil {
		return "", err
	}
	h := sha256.New()
	fmt.Fprintf(h, "%#v\n%q\n%s\n", s, r.variables(s), r.host)
	for _, binary := range binaries {
		id, err := output(r.root, "go", "tool", "buildid", binary)
		if err != nil {
			return "", err
		}
		// The last element is the digest of the binary's content. The others change with every comment in the source.
		fmt.Fprintln(h, path.Base(id))
	}
	if len(s.reads) > 0 || s.pkg == "" { // A bare command may read all files.
		files, err := sourceFiles(r.root, s.reads...)
		if err != nil {
			return "", err
		}
		for _, name := range files {
			fmt.Fprintln(h, name, r.digest(name))
		}
	}
	return fmt.Sprintf("%x", h.Sum(nil)), nil
}

// sourceFiles returns the files that match git's patterns and that git does not ignore, committed or not.
func sourceFiles(root string, patterns ...string) ([]string, error) {
	list, err := output(root, append([]string{"git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--"}, patterns...)...)
	return strings.FieldsFunc(list, func(c rune) bool { return c == 0 }), err
}

// openedFiles returns the digests of the repository's files that the step's test binary has logged. It fails if one of them
// has changed since the step began, because the test may then have seen other content.
func (r *runner) openedFiles(s step, began time.Time) (map[string]string, error) {
	if s.pkg == "" {
		return nil, nil
	}
	log, err := os.ReadFile(r.file(s, ".opened"))
	if err != nil {
		return nil, err
	}
	digests := map[string]string{}
	dir := filepath.Join(r.root, s.pkg)
	for entry := range strings.SplitSeq(string(log), "\n") {
		call, file, _ := strings.Cut(entry, " ")
		if !filepath.IsAbs(file) {
			file = filepath.Join(dir, file)
		}
		if call == "chdir" {
			dir = file
		}
		name, err := filepath.Rel(r.root, file)
		if err != nil || call != "open" && call != "stat" || digests[name] != "" {
			continue
		}
		if top, _, _ := strings.Cut(name, "/"); top == ".." || top == "bin" || top == ".git" {
			continue
		}
		if info, err := os.Stat(file); err == nil && info.ModTime().After(began) {
			return nil, fmt.Errorf("%s has changed while the step ran", name)
		}
		digests[name] = r.digest(name)
	}
	return digests, os.Remove(r.file(s, ".opened"))
}

func (r *runner) unchanged(digests map[string]string) bool {
	for name, digest := range digests {
		if r.digest(name) != digest {
			return false
		}
	}
	return true
}

// digest stands for a file's mode and content, for the names in a directory, or for the reason why there is neither.
func (r *runner) digest(name string) string {
	file := filepath.Join(r.root, name)
	info, err := os.Stat(file)
	if err != nil {
		return err.Error()
	}
	var content []byte
	if info.IsDir() {
		var entries []os.DirEntry
		entries, err = os.ReadDir(file)
		content = fmt.Append(nil, entries)
	} else {
		content, err = os.ReadFile(file)
	}
	return fmt.Sprintf("%v %x %v", info.Mode(), sha256.Sum256(content), err)
}

// describeHost names the versions of all that the tests use outside the repository. What a host lacks is left out.
func describeHost(root string) string {
	packages, _ := output(root, "dpkg-query", "--show")
	s3Server, _ := output(root, "go", "version", "-m", "bin/s3")
	return fmt.Sprintln(runtime.Version(), os.Getuid(), kernelVersions(root), s3Server, packages)
}

// kernelVersions names the host's kernel, and those that .ci/kernel has fetched.
func kernelVersions(root string) []string {
	host, _ := output(root, "uname", "-r")
	versions := []string{"host " + host}
	for _, k := range []struct{ name, modules string }{
		{"stable User-mode Linux", "old/usr/lib/uml/modules"},
		{"newest User-mode Linux", "new/usr/lib/uml/modules"},
		{"QEMU", "qemu-old/lib/modules"},
		{"QEMU", "qemu/lib/modules"},
	} {
		releases, _ := os.ReadDir(filepath.Join(root, "bin/kernel", k.modules))
		for _, release := range releases {
			versions = append(versions, k.name+" "+release.Name())
		}
	}
	return versions
}
