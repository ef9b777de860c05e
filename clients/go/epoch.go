package punctual

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	epochHeader  = "X-Write-Epoch"
	holdTimeMin  = time.Second
	holdTimeMax  = 5 * time.Second
	heldPollTime = 5 * time.Millisecond
)

var (
	errNotSent    = errors.New("the write ran out of time before it was sent")
	errCallerGone = errors.New("a caller of the batch has stopped waiting")
)

// writeEpoch stops an abandoned write, such as one that timed out, from reaching the server late and undoing a newer
// write. Each write carries a number, its epoch, which the client increases whenever it abandons a write. Once the
// server has seen an epoch, it rejects this client's writes with lower numbers. docs/reference/http-api.md has the
// protocol.
//
// The server may thus also reject a write whose caller is still waiting. The client resends that write in the current
// epoch, and holds back writes of later epochs meanwhile. Otherwise they could overtake every resend, and the server
// would reject it each time.
type writeEpoch struct {
	mu       sync.Mutex
	value    string
	number   int
	inFlight map[*attempt]bool // the current epoch's unfinished attempts
	holding  map[*attempt]bool // the resent writes in flight, which writes of later epochs wait for
}

// write holds what writeEpoch needs to know about a write request: which callers wait for it, and how long newer writes
// must wait while it is resent.
type write struct {
	callers []<-chan struct{} // for a batch: one channel for each caller, closed when it stops waiting
	hold    time.Duration     // how long writes of later epochs wait for the next attempt
}

type attempt struct {
	write
	done  <-chan struct{}
	epoch string
	began time.Time
}

func isClosed(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}

func (a *attempt) isAbandoned() bool {
	for _, done := range a.callers {
		if isClosed(done) {
			return true
		}
	}
	return isClosed(a.done)
}

// begin starts an attempt to send a write, and assigns the current epoch to it. Pass the returned attempt to finish.
func (e *writeEpoch) begin(ctx context.Context, w write) (*attempt, error) {
	a := &attempt{write: w, done: ctx.Done()}
	for !e.admit(a) {
		if ctx.Err() != nil {
			return nil, errNotSent
		} else if a.isAbandoned() {
			return nil, errCallerGone
		}
		select {
		case <-time.After(heldPollTime):
		case <-ctx.Done():
		}
	}
	return a, nil
}

func (e *writeEpoch) admit(a *attempt) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.value == "" {
		e.holding = map[*attempt]bool{}
		e.start(randomID(), 0)
	}
	// Start a new epoch if any write in flight was cancelled. The cancelled write's goroutine also starts one, but it
	// may not run until the program has already sent its next write.
	for other := range e.inFlight {
		if other.isAbandoned() {
			e.advance()
			break
		}
	}
	for repeat := range e.holding {
		if repeat.epoch != e.value && time.Since(repeat.began) < repeat.hold {
			return false
		}
	}
	if a.isAbandoned() {
		return false
	}
	a.epoch, a.began, e.inFlight[a] = e.value, time.Now(), true
	if a.hold > 0 {
		e.holding[a] = true
	}
	return true
}

// finish records an attempt's result, and starts a new epoch if a copy of the write may still reach the server. It
// reports whether the server rejected the write because this client had already moved to a later epoch.
func (e *writeEpoch) finish(a *attempt, got httpResult) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.inFlight, a)
	delete(e.holding, a)
	switch {
	case a.epoch != e.value:
		return isStale(got)
	case isStale(got):
		e.start(randomID(), 0) // another process has this client id, such as a copy from the same snapshot
	case got.err != nil || got.isCopied || got.StatusCode >= 500 || got.StatusCode == http.StatusRequestTimeout:
		e.advance()
	}
	return false
}

func (e *writeEpoch) advance() {
	client, _, _ := strings.Cut(e.value, ".")
	e.start(client, e.number+1)
}

func (e *writeEpoch) start(client string, number int) {
	e.value, e.number, e.inFlight = client+"."+strconv.Itoa(number), number, map[*attempt]bool{}
}
