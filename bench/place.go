package main

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
)

// use points b.dir at a new directory under parent, which lasts until the end of the run.
func (b *bench) use(parent string) {
	dir := subdir(parent)
	b.dir = dir
	b.atEnd.add(func() { os.RemoveAll(dir) })
}

// withTestData wraps run so that it finds the test data in b.content and a fresh data directory in b.dir.
func withTestData(run func(*bench)) func(*bench) {
	return func(b *bench) {
		b.makeContent()
		b.withPlace(func() { run(b) })
	}
}

// withPlace runs f with b.dir set to a fresh data directory. If BENCH_DIR is set, the directory is there, so the run
// measures that disk. Otherwise, for root, it is on ext4 on a loop device in memory, so the run measures only the
// software. Plain tmpfs would not do, because it has no journal, fsync or block layer.
func (b *bench) withPlace(f func()) {
	given := os.Getenv("BENCH_DIR")
	place := "data in a plain directory"
	b.dir = subdir(cmp.Or(given, b.tmp))
	b.res.OnDisk = given != ""
	defer os.RemoveAll(b.dir)
	if given == "" && os.Geteuid() == 0 && *fleetSize == 0 { // a fleet's journals reserve more space than memory has
		ram := subdir(b.tmp)
		size := fmt.Sprint(24*sizeBytes() + 12<<30) // enough for all copies and journals; the file is sparse
		b.exec("mount", "-t", "tmpfs", "-o", "size="+size, "blockrepl-bench", ram)
		defer cleanup("umount", "-l", ram)
		b.exec("truncate", "-s", size, ram+"/disk")
		loop := b.exec("losetup", "--find", "--show", ram+"/disk")
		defer cleanup("losetup", "-d", loop)
		b.exec("mkfs.ext4", "-q", "-E", "nodiscard", loop)
		b.exec("mount", "-o", "noatime,discard", loop, b.dir)
		defer cleanup("umount", "-l", b.dir)
		place = "data on ext4 on a loop device in memory"
	}
	if given := os.Getenv("BENCH_JOURNAL"); given != "" {
		b.journals = subdir(given)
		b.res.OnDisk = true
		place += ", journals on a disk of their own"
		defer os.RemoveAll(b.journals)
	}
	b.res.About = append(b.res.About, b.part+": "+place)
	f()
}

func subdir(parent string) string { return must(os.MkdirTemp(parent, "bench-")) }

// makeContent writes b.content. Every 4 KiB are half random and half zero, so that it compresses
// about as well as real data.
func (b *bench) makeContent() {
	b.content = b.tmp + "/content"
	f := must(os.Create(b.content))
	defer f.Close()
	random := rand.NewChaCha8([32]byte{1})
	block := make([]byte, blockSize)
	for range sizeBytes() / blockSize {
		must(random.Read(block[:blockSize/2]))
		must(f.Write(block))
	}
}
