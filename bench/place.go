package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
)

// givenPlace starts Result.Place if BENCH_DIR was set, which means that the data may be on a real disk.
const givenPlace = "the file system of "

// withPlace runs f with b.dir set: to BENCH_DIR, which measures a disk; otherwise to ext4 in memory,
// which measures the software; or, if that cannot be mounted, to a plain directory.
func (b *bench) withPlace(f func()) {
	parent, place := b.tmp, "a plain directory"
	if given := os.Getenv("BENCH_DIR"); given != "" {
		parent, place = given, givenPlace+given
	} else if b.fleet == 0 { // the journals' ballast of a fleet does not fit in memory
		err := catch(func() { b.inMemory(f) })
		if b.dir != "" { // f has run
			check(err)
			return
		}
		fmt.Fprintln(os.Stderr, "bench: no ext4 in memory, using a plain directory:", err)
	}
	b.dir, b.res.Place = subdir(parent), place
	defer os.RemoveAll(b.dir)
	f()
}

// inMemory stacks ext4 on a loop device on tmpfs. tmpfs alone has no journal, fsync or block layer.
func (b *bench) inMemory(f func()) {
	ram, dir := subdir(b.tmp), subdir(b.tmp)
	size := fmt.Sprintf("%dM", 24*b.sizeMiB+12<<10) // enough for all copies and journals; the file is sparse
	b.exec("mount", "-t", "tmpfs", "-o", "size="+size, "blockrepl-bench", ram)
	defer cleanup("umount", "-l", ram)
	b.exec("truncate", "-s", size, ram+"/disk")
	loop := b.exec("losetup", "--find", "--show", ram+"/disk")
	defer cleanup("losetup", "-d", loop)
	b.exec("mkfs.ext4", "-q", "-E", "nodiscard", loop)
	b.exec("mount", "-o", "noatime,discard", loop, dir)
	defer cleanup("umount", "-l", dir)
	b.dir, b.res.Place = dir, "ext4 on a loop device in memory"
	f()
}

func subdir(parent string) string { return must(os.MkdirTemp(parent, "bench-")) }

// makeContent writes b.content. Every 4 KiB are half random and half zero, so that it compresses
// about as well as real data.
func (b *bench) makeContent() {
	b.content = filepath.Join(b.tmp, "content")
	f := must(os.Create(b.content))
	defer f.Close()
	random, block := rand.NewChaCha8([32]byte{1}), make([]byte, 4096)
	for range b.sizeMiB << 20 / 4096 {
		must(random.Read(block[:2048]))
		must(f.Write(block))
	}
}
