package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
)

// Bug: check and a reload waited for ever for an image on a hung file system.
func TestChecksLeaveHungImagesBehind(t *testing.T) {
	const named = `volume "two": the file system of image`
	for _, tt := range []struct {
		name  string
		check func(c *Config, hang func()) []error
		want  string
		took  time.Duration
	}{
		{"check", func(c *Config, _ func()) []error { wrong, _ := c.CheckHost(); return wrong }, named, disks.Patiently},
		{"reload with new images", func(c *Config, _ func()) []error {
			return c.CheckReload(func(string) bool { return false })
		}, named, disks.Patiently},
		{"reload with images in use", func(c *Config, _ func()) []error {
			return c.CheckReload(func(string) bool { return true })
		}, "[]", disks.Patiently},
		{"reload that hangs later", func(c *Config, hang func()) []error {
			return c.CheckReload(func(string) bool { hang(); return true })
		}, "a file system hangs", reloadCheckWait},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := Default()
				c.ID, c.Data = "a", t.TempDir()
				for _, name := range []string{"one", "two"} {
					c.Volumes = append(c.Volumes, Volume{Name: name, Size: 1 << 60, Servers: []string{"a"}, Image: filepath.Join(t.TempDir(), name)})
					if err := os.WriteFile(c.Volumes[len(c.Volumes)-1].Image, nil, 0o600); err != nil {
						t.Fatal(err)
					}
				}
				repaired, ask := make(chan struct{}), askFileSystem
				askFileSystem = func(string) { <-repaired }
				defer func() {
					close(repaired)
					synctest.Wait()
					askFileSystem, lookups = ask, new(disks.Lookups)
				}()
				began := time.Now()
				got := fmt.Sprint(tt.check(c, func() { <-repaired }))
				if warnings := fmt.Sprint(c.SpaceWarnings()); strings.Contains(warnings, "needs 2097152 TiB") {
					t.Errorf("the hung images were measured: %s", warnings)
				}
				if took := time.Since(began); !strings.Contains(got, tt.want) || took != tt.took {
					t.Errorf("got %s after %v, want %s after %v", got, took, tt.want, tt.took)
				}
			})
		})
	}
}

// NFS may answer the stat of a symlink's target from its cache, so that only the target's own path hangs.
func TestReloadRefusesASecondNameForAHungImage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		used, link := filepath.Join(t.TempDir(), "used"), filepath.Join(t.TempDir(), "link")
		if err := os.WriteFile(used, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(used, link); err != nil {
			t.Fatal(err)
		}
		c := Default()
		c.ID, c.Data = "a", t.TempDir()
		for _, path := range []string{used, link} {
			c.Volumes = append(c.Volumes, Volume{Name: filepath.Base(path), Size: 1 << 20, Servers: []string{"a"}, Image: path})
		}
		repaired, ask := make(chan struct{}), askFileSystem
		askFileSystem = func(path string) {
			if filepath.Base(path) == "used" {
				<-repaired
			}
		}
		defer func() {
			close(repaired)
			synctest.Wait()
			askFileSystem, lookups = ask, new(disks.Lookups)
		}()
		got := fmt.Sprint(c.CheckReload(func(path string) bool { return path == used }))
		if want := `volume "link": the file system of image`; !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}
