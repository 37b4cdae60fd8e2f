package main

import (
	"context"
	"net"
	"time"
)

// relay returns an address that forwards connections to another one, with a delay in each direction.
// It accepts until ctx ends; a connection lasts until either side closes it.
func relay(ctx context.Context, to string, delay time.Duration) string {
	ln := listen()
	context.AfterFunc(ctx, func() { ln.Close() })
	go func() {
		for in, err := ln.Accept(); err == nil; in, err = ln.Accept() {
			out, err := net.Dial("tcp", to)
			if err != nil {
				in.Close()
				continue
			}
			go forward(in, out, delay)
			go forward(out, in, delay)
		}
	}()
	return ln.Addr().String()
}

func forward(from, to net.Conn, delay time.Duration) {
	type chunk struct {
		due  time.Time
		data []byte
	}
	queue := make(chan chunk, 256) // holds more than 40 ms of a gigabit link
	go func() {
		defer close(queue)
		for {
			data := make([]byte, 64<<10)
			n, err := from.Read(data)
			if err != nil {
				return
			}
			queue <- chunk{time.Now().Add(delay), data[:n]}
		}
	}()
	defer to.Close()
	for c := range queue {
		time.Sleep(time.Until(c.due))
		if _, err := to.Write(c.data); err != nil {
			from.Close() // stops the reader
		}
	}
}
