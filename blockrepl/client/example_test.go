package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// A server is asked at the address of its key admin, as 127.0.0.1:10811 or
// unix:/run/blockrepl/admin.sock.
func Example() {
	server := answers(map[string]string{
		"GET /v1/status": `{"cluster":"lab","server":"a","volumes":[
			{"name":"vol0","state":"suspended","reason":"c does not answer","next":"blockrepl volume member exclude vol0 c"}]}`,
		"POST /v1/volumes/vol0/forget": `{"volume":"vol0","in_sync":["a","b"],"warning":"c must not be promoted now"}`,
	})
	defer server.Close()

	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	c := client.New(client.Addr(strings.TrimPrefix(server.URL, "http://")))
	defer c.Close()

	status, err := c.Status(ctx)
	if err != nil {
		log.Fatal(err)
	}
	for _, v := range status.Volumes {
		fmt.Printf("%s is %s: %s\n", v.Name, v.State, v.Reason)
	}
	report, err := c.Forget(ctx, "vol0", client.ForgetRequest{Server: "c"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("in sync:", report.InSync)
	fmt.Println(report.Warning)
	// Output:
	// vol0 is suspended: c does not answer
	// in sync: [a b]
	// c must not be promoted now
}

// The life of a volume. Any server creates and removes it; a program reads and writes it
// through all of them.
func Example_volume() {
	admin, doors, stop := servers()
	defer stop()

	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	c := client.New(admin)
	defer c.Close()

	if _, err := c.Create(ctx, "vol0", client.CreateRequest{SizeBytes: 1 << 20}); err != nil {
		log.Fatal(err)
	}
	status, err := c.Status(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("vol0 is", status.Volume("vol0").State)

	disk, err := client.Open(ctx, "vol0", doors...)
	if err != nil {
		log.Fatal(err)
	}
	disk = disk.WithContext(ctx) // else a call waits until a server answers
	if _, err := disk.WriteAt([]byte("hello"), 4096); err != nil {
		log.Fatal(err)
	}
	text, err := io.ReadAll(io.NewSectionReader(disk, 4096, 5))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("read %q\n", text)
	if err := disk.Close(); err != nil {
		log.Fatal(err)
	}

	removed, err := c.Remove(ctx, "vol0", client.RemoveRequest{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("it can be restored for", time.Duration(removed.KeptSeconds)*time.Second)
	// Output:
	// vol0 is healthy
	// read "hello"
	// it can be restored for 24h0m0s
}

// A server's refusal is a CommandError that includes advice.
func ExampleCommandError() {
	server := refuses(`{"error":"the majority would not follow","next":"add --no-majority","code":"refused"}`)
	defer server.Close()
	c := client.New(client.Addr(strings.TrimPrefix(server.URL, "http://")))
	defer c.Close()

	_, err := c.Forget(context.Background(), "vol0", client.ForgetRequest{Server: "c"})
	var refusal *client.CommandError
	if errors.As(err, &refusal) && refusal.Code == client.CodeRefused {
		fmt.Println(refusal.Text)
		fmt.Println("next:", refusal.Next)
	}
	// Output:
	// the majority would not follow
	// next: add --no-majority
}

// answers stands in for a server in the examples.
func answers(by map[string]string) *httptest.Server {
	mux := http.NewServeMux()
	for request, answer := range by {
		mux.HandleFunc(request, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, answer) })
	}
	return httptest.NewServer(mux)
}

func refuses(answer string) *httptest.Server {
	return httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusConflict)
		io.WriteString(w, answer)
	}))
}

// servers stands in for two servers: where they take commands, and their NBD addresses.
func servers() (admin client.Addr, doors []client.Addr, stop func()) {
	commands := answers(map[string]string{
		"PUT /v1/volumes/vol0":    `{"name":"vol0","size_bytes":1048576,"servers":["a","b"]}`,
		"GET /v1/status":          `{"volumes":[{"name":"vol0","state":"healthy"}]}`,
		"DELETE /v1/volumes/vol0": `{"volume":"vol0","kept_seconds":86400}`,
	})
	var all sync.WaitGroup
	data := newStore()
	ctx, cancel := context.WithCancel(context.Background())
	for range 2 {
		d := &door{store: data}
		if err := d.serve(ctx, &all); err != nil {
			log.Fatal(err)
		}
		doors = append(doors, d.addr)
	}
	return client.Addr(strings.TrimPrefix(commands.URL, "http://")), doors, func() { cancel(); all.Wait(); commands.Close() }
}
