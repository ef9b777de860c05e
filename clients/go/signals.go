package punctual

import (
	"context"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"
)

// A program that runs its worker in the background expects the signal to end it. So when the workers have drained, it has this
// long to exit by itself, and then gets the signal again.
var exitTime = 5 * time.Second

// signals is shared by the workers of the process.
var signals struct {
	sync.Mutex
	programHandles *bool // decided before the first worker calls signal.Notify itself
	workers        int
	received       os.Signal
	repeat         *time.Timer
}

// drainOnSignal calls drain at the first SIGTERM or SIGINT. A second one ends the process as usual.
// Call the result when the worker has ended.
func drainOnSignal(ctx context.Context, isWanted *bool, drain func()) (finish func()) {
	signals.Lock()
	defer signals.Unlock()
	if signals.programHandles == nil {
		signals.programHandles = new(bool)
		*signals.programHandles = isReceivingSignals()
	}
	if isWanted == nil && *signals.programHandles || isWanted != nil && !*isWanted {
		return func() {}
	}
	arrived, ended := make(chan os.Signal, 1), make(chan os.Signal)
	if signals.workers++; signals.received != nil {
		arrived <- signals.received
	}
	for _, one := range []os.Signal{syscall.SIGTERM, os.Interrupt} {
		if signals.received == nil && !signal.Ignored(one) {
			signal.Notify(arrived, one)
		}
	}
	go func() {
		received := <-arrived
		signal.Stop(arrived)
		drain()
		signals.Lock()
		if received != nil {
			signals.received = received
		}
		signals.Unlock()
		close(ended)
	}()
	return func() {
		signal.Stop(arrived)
		close(arrived)
		<-ended
		repeatSignal(ctx.Err() != nil)
	}
}

// repeatSignal schedules the signal again when the last worker has ended, unless the program has evidently seen it too.
func repeatSignal(programIsStopping bool) {
	signals.Lock()
	defer signals.Unlock()
	if signals.workers--; signals.workers > 0 || signals.received == nil || signals.repeat != nil {
		return
	}
	if programIsStopping {
		signals.received = nil
		return
	}
	signals.repeat = time.AfterFunc(exitTime, func() {
		signals.Lock()
		defer signals.Unlock()
		if self, err := os.FindProcess(os.Getpid()); err != nil || self.Signal(signals.received) != nil {
			os.Exit(1) // Windows cannot send signals
		}
		signals.received, signals.repeat = nil, nil
	})
}

// isReceivingSignals reports whether signal.Notify has been called. The package has no function for that, but the first call
// starts a goroutine that never ends.
func isReceivingSignals() bool {
	records := make([]runtime.StackRecord, runtime.NumGoroutine()+16)
	count, fits := runtime.GoroutineProfile(records)
	if !fits {
		return isReceivingSignals()
	}
	for i := range records[:count] {
		for frames, more := runtime.CallersFrames(records[i].Stack()), true; more; {
			var frame runtime.Frame
			if frame, more = frames.Next(); strings.HasPrefix(frame.Function, "os/signal.") {
				return true
			}
		}
	}
	return false
}
