// Command remote is the benchmark's user of the package client. It is a program of its own, so that it can run in another
// network namespace. It writes a file to a volume, or reads as many bytes, with four requests of 1 MiB in flight.
//
//	remote write|read ADDRESS VOLUME FILE
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func main() {
	if len(os.Args) != 5 {
		log.Fatal("usage: remote write|read ADDRESS VOLUME FILE")
	}
	if err := run(os.Args[1], client.Addr(os.Args[2]), os.Args[3], os.Args[4]); err != nil {
		log.Fatal(err)
	}
}

func run(verb string, addr client.Addr, volume, file string) error {
	const requestBytes = 1 << 20
	data, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	disk, err := (&client.Opener{Client: "bench"}).Open(ctx, volume, addr)
	if err != nil {
		return err
	}
	request := disk.ReadAt
	if verb == "write" {
		request = disk.WriteAt
	}
	var all errgroup.Group
	all.SetLimit(4)
	for off := 0; off < len(data); off += requestBytes {
		all.Go(func() error {
			_, err := request(data[off:min(off+requestBytes, len(data))], int64(off))
			return err
		})
	}
	return errors.Join(all.Wait(), disk.Close())
}
