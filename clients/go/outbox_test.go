//go:build extended

package punctual

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"punctual/api"
)

// startPostgres returns the URL of a new database.
func startPostgres(t *testing.T) string {
	_, port, _ := strings.Cut(freeAddress(), ":")
	programs := must(filepath.Glob("/usr/lib/postgresql/*/bin"))
	// PostgreSQL does not run as root. The shell ends it when its input closes, which also happens if a test panics.
	script := `cd "$(mktemp -d)"; "$1/initdb" --no-sync --auth trust --username postgres --encoding UTF8 --no-locale . >/dev/null
		"$1/postgres" -D . -p "$2" -c listen_addresses=127.0.0.1 -c unix_socket_directories= -c fsync=off -c shared_buffers=16MB &
		read -r _; kill -QUIT $!; wait; rm -rf "$PWD"`
	arguments := []string{"env", "-u", "TMPDIR", "sh", "-c", script, "sh", programs[len(programs)-1], port}
	if os.Geteuid() == 0 {
		arguments = append([]string{"runuser", "-u", "postgres", "--"}, arguments...)
	}
	server := exec.Command(arguments[0], arguments[1:]...)
	input := must(server.StdinPipe())
	equal(t, server.Start(), nil)
	t.Cleanup(func() {
		input.Close()
		server.Wait()
	})
	until(t, func() bool {
		return exec.Command(programs[len(programs)-1]+"/pg_isready", "-h", "127.0.0.1", "-p", port).Run() == nil
	})
	return "postgresql://postgres@127.0.0.1:" + port + "/postgres?sslmode=disable"
}

func TestTheRelaySubmitsEachCommittedRowOfEveryDriver(t *testing.T) {
	const text = "it's 100%s $1 \\ \U0001f600"
	client, database, queue, gopath := connect(nil), startPostgres(t), "queue-"+randomID(), t.TempDir()
	// Debian's packages of Go libraries are made for GOPATH mode.
	output := shell(t, gopath, `mkdir src; ln -s "$LIBRARY" src/punctual; go build -o outbox "$LIBRARY/testdata/outbox/main.go"
		./outbox "$DATABASE" "$QUEUE" "$TEXT"`, "GO111MODULE=off", "GOPATH="+gopath+":/usr/share/gocode",
		"LIBRARY="+must(os.Getwd()), "DATABASE="+database, "QUEUE="+queue, "TEXT="+text)
	relay := exec.Command("/usr/bin/python3", "-m", "punctual", "relay", database)
	relay.Env, relay.Stderr = append(os.Environ(), "PUNCTUAL_SERVER="+nodeURL), os.Stderr
	equal(t, relay.Start(), nil)
	defer relay.Wait()
	defer relay.Process.Kill()
	until(t, func() bool {
		return shell(t, gopath, `psql -XAtc "select count(*) from punctual_outbox" "$D"`, "D="+database) == "0\n"
	})
	committed := strings.Split(strings.TrimSpace(output), "\n")
	equal(t, []int{len(committed), len(must(client.ListExecutions(ctx, "default", &api.ListExecutionsOptions{Queue: queue})).Items)}, "[4 4]")
	for _, line := range committed {
		cells := strings.Split(line, " ")
		execution := must(client.GetExecution(ctx, "default", cells[0], &api.GetExecutionOptions{View: "full"}))
		var args []string
		equal(t, decode(execution.Payload, &args), nil)
		equal(t, []any{args, deref(execution.Traceparent)}, []any{[]string{cells[1], text + "\x00"}, cells[2]})
	}
}

func TestTheOutboxHasTheTableOfTheRelay(t *testing.T) {
	python := shell(t, ".", `python3 -c "from punctual import outbox; print(outbox.schema(), end='')"`)
	equal(t, connect(nil).OutboxSchema(), python)
}
