package punctual

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"
)

// Generous because the machine may be loaded. Only a failing test waits this long.
const patience = 2 * time.Minute

var (
	nodeURL string
	ctx     = context.Background()
	quiet   = log.New(io.Discard, "", 0)
)

func TestMain(m *testing.M) {
	if _, err := exec.LookPath(os.Getenv("PUNCTUAL_BIN")); err != nil {
		log.Fatalf("set PUNCTUAL_BIN, or run clients/go/check: %v", err)
	}
	for _, name := range []string{"SERVER", "TOKEN", "TOKEN_FILE", "JWT_FILE", "CA_FILE", "TENANT"} {
		os.Unsetenv("PUNCTUAL_" + name)
	}
	directory, address := must(os.MkdirTemp("", "punctual-go")), freeAddress()
	// The shell ends the node when its input closes, which also happens if a test panics.
	script := `"$PUNCTUAL_BIN" serve --dev --listen "$1" --data-dir "$2/data" & read -r _; kill -KILL $!; wait; rm -rf "$2"`
	node := exec.Command("sh", "-c", script, "sh", address, directory)
	input := must(node.StdinPipe())
	if err := node.Start(); err != nil {
		log.Fatal(err)
	}
	defer node.Wait()
	defer input.Close()
	nodeURL = "http://" + address
	must(connect(nil).GetTenant(ctx, "default", nil))
	m.Run()
}

func freeAddress() string {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	return listener.Addr().String()
}

// transport lets a test watch, delay or replace the requests to the node.
type transport func(*http.Request) (*http.Response, error)

func (f transport) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

var forward = http.DefaultTransport.RoundTrip

func respond(status int, body string, header http.Header) (*http.Response, error) {
	return &http.Response{StatusCode: status, Header: header, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func bodyOf(r *http.Request) string {
	if r.GetBody == nil {
		return ""
	}
	return string(must(io.ReadAll(must(r.GetBody()))))
}

func connect(through http.RoundTripper) *Client {
	return must(NewClient(Config{Servers: []string{nodeURL}, Transport: through, Timeout: patience}))
}

func newTask[Args, Result any]() Task[Args, Result] {
	return NewTask[Args, Result]("kind-"+randomID(), Options{Queue: "queue-" + randomID()})
}

// start runs the worker. The function that it returns shuts the worker down and waits for that.
func start(t *testing.T, worker *Worker) func() {
	running, cancel := context.WithCancel(ctx)
	ended := make(chan error)
	go func() { ended <- worker.Run(running) }()
	var once sync.Once
	stop := func() {
		once.Do(func() {
			cancel()
			equal(t, <-ended, nil)
		})
	}
	t.Cleanup(stop)
	return stop
}

func until(t *testing.T, condition func() bool) {
	t.Helper()
	for end := time.Now().Add(patience); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the condition did not become true")
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func equal(t *testing.T, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func contains(t *testing.T, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Errorf("%.500q does not contain %q", fmt.Sprint(got), want)
	}
}
