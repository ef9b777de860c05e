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

// writeEpoch keeps a write that its caller has given up on from undoing a later one. Once a write of a later epoch has
// arrived, the server rejects those of earlier ones. docs/reference/http-api.md has the protocol.
//
// If callers keep giving up, each repeat of a write could be overtaken by yet another epoch. So while such a repeat is
// in flight, it holds back the writes of later epochs.
type writeEpoch struct {
	mu       sync.Mutex
	value    string
	number   int
	inFlight map[*attempt]bool // of the current epoch
	holding  map[*attempt]bool // of any epoch
}

// write holds the details of a request that writeEpoch needs.
type write struct {
	callers []<-chan struct{} // for a batch: each closes when a caller stops waiting
	hold    time.Duration     // how long the next attempt may hold back others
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

// begin gives an attempt its epoch. The attempt must be passed to finish.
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
	// End the epoch here if a write in flight was cancelled. A program can send its next write before the goroutine of
	// the cancelled one has noticed.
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

// finish ends the attempt's epoch if a copy of the write may still be on its way.
// It reports whether a later epoch of this client has overtaken the attempt.
func (e *writeEpoch) finish(a *attempt, got httpResult) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.inFlight, a)
	delete(e.holding, a)
	switch {
	case a.epoch != e.value:
		return isStale(got)
	case isStale(got):
		e.start(randomID(), 0) // a copy of this process, restored from the same snapshot, uses the id too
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
