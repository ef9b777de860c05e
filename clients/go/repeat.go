package punctual

import (
	"bytes"
	"net/http"
	"path"
	"strings"
)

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

// isStale reports whether the server rejected a write as outdated, because it has already seen a higher X-Write-Epoch
// number from this client. If so, it will also reject any delayed copy of that write.
func isStale(got httpResult) bool {
	return got.err == nil && got.StatusCode == http.StatusConflict && bytes.Contains(got.content, []byte(`"stale_epoch"`))
}

// isRejection reports whether a write, or an item of it, was rejected.
// The server stores no error, so a copy of the write could still succeed.
func isRejection(got httpResult) bool {
	return got.err == nil && (got.StatusCode >= 300 || bytes.Contains(got.content, []byte(`"problem":{`)))
}
