package punctual

import (
	"bytes"
	"net/http"
	"path"
	"strconv"
	"strings"
	"sync"
)

const epochHeader = "X-Write-Epoch"

// requestKind says in which ways a request may be repeated early.
type requestKind int

const (
	otherKind  requestKind = iota // may be slow or concern one node, so it is abandoned only if that node is silent
	hedgedKind                    // a copy is harmless, even if both arrive
	pollKind                      // cheap to repeat, but a copy would compete with the original
	secretKind                    // issues a secret, which a repeat cannot always fetch again, so it is never abandoned
)

// repeat says how a route is repeated safely. docs/reference/http-api.md has the protocol.
type repeat struct {
	method, pattern string
	hasKey          bool // the request needs an idempotency key and a write epoch
	kind            requestKind
}

func repeatOf(method, target string) repeat {
	escaped, query, _ := strings.Cut(target, "?")
	// A route of a newer server gets the defaults of the route table.
	found := repeat{hasKey: true, kind: otherKind}
	if method == http.MethodGet {
		found = repeat{kind: hedgedKind}
	}
	for _, row := range repeats {
		if row.method != method {
			continue
		}
		if isMatch, _ := path.Match(row.pattern, escaped); isMatch {
			found = row
			break
		}
	}
	if found.kind == hedgedKind && strings.Contains(query, "wait_ms=") {
		found.kind = pollKind
	}
	return found
}

// writeEpoch is sent with each write. Once a write of a later epoch has arrived, the server rejects those of earlier ones.
type writeEpoch struct {
	mu     sync.Mutex
	value  string
	number int
}

func (e *writeEpoch) header() string {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.value == "" {
		e.value, e.number = randomID()+".0", 0
	}
	return e.value
}

// observe ends the epoch that was sent if its write may still be on its way.
func (e *writeEpoch) observe(sent string, got httpResult) {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case sent != e.value:
	case got.err != nil || got.StatusCode >= 500 || got.StatusCode == http.StatusRequestTimeout:
		client, _, _ := strings.Cut(sent, ".")
		e.number++
		e.value = client + "." + strconv.Itoa(e.number)
	case got.StatusCode == http.StatusConflict && bytes.Contains(got.content, []byte(`"stale_epoch"`)):
		e.value = "" // a copy of this process, restored from the same snapshot, uses the id too
	}
}

// isRejection reports whether a write, or an item of it, was rejected.
// The server stores no error, so a copy of the write could still succeed.
func isRejection(got httpResult) bool {
	return got.err == nil && (got.StatusCode >= 300 || bytes.Contains(got.content, []byte(`"problem":{`)))
}
