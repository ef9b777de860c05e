package punctual

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"time"

	"punctual/api"
)

// session is one Worker.Run. Its loop alone changes the state. Requests and handlers run in other goroutines and send
// their outcome to the loop as a function. At most one claim, one report, one report with large logs, one
// renewal and one log request are in flight.
type session struct {
	WorkerConfig
	leases
	client    *Client
	handler   Handler
	claimBody api.Claim
	base      context.Context
	events    chan func()

	requestID                                 string
	cancelClaim                               context.CancelFunc // not nil while a claim is in flight
	cancelAppend                              context.CancelFunc // not nil while a log request is in flight
	isPolling, isReporting, isRenewing        bool
	isReportingLargeLogs                      bool
	isDraining, isAnnouncing                  bool
	claimAt, reportAt, timersAt, stopJobsAt   time.Time
	logsAt                                    time.Time // zero while no job runs
	claimBackoff, reportBackoff, renewBackoff backoff
	failure                                   error
}

func (s *session) run(shutdown <-chan struct{}) error {
	for {
		select {
		case <-shutdown:
			shutdown = nil
			s.drain()
		default:
		}
		now := time.Now()
		s.step(now)
		isDrained := s.isDraining && len(s.held) == 0
		if isDrained && s.cancelAppend != nil {
			s.cancelAppend() // the reports have carried that output
		} else if isDrained && s.cancelClaim == nil && !s.isAnnouncing && !s.isReporting && !s.isReportingLargeLogs && !s.isRenewing {
			s.notify(http.MethodDelete, "")
			return s.failure
		}
		wait := s.timersAt.Sub(now)
		for _, at := range []time.Time{s.claimAt, s.reportAt, s.stopJobsAt, s.logsAt} {
			if at.After(now) {
				wait = least(wait, at.Sub(now))
			}
		}
		timer := time.NewTimer(wait)
		select {
		case <-shutdown:
		case <-timer.C:
		case event := <-s.events:
			// Jobs that end together share a request.
			for event(); len(s.events) > 0; {
				(<-s.events)()
			}
		}
		timer.Stop()
	}
}

// step starts whatever is due.
func (s *session) step(now time.Time) {
	if s.isDraining {
		s.releaseWaiting("the worker is stopping")
	}
	if !s.stopJobsAt.IsZero() && !now.Before(s.stopJobsAt) {
		for _, l := range s.held {
			l.stop(workerStopped)
		}
	}
	areTimersDue := !now.Before(s.timersAt)
	if areTimersDue {
		s.timersAt = s.checkTimers(now)
	}
	for l := s.next(now); l != nil; l = s.next(now) {
		s.start(l, now)
	}
	if areTimersDue {
		s.endStalledPrefetch(now)
	}
	mayClaim := !s.isDraining && !now.Before(s.claimAt)
	// Without this limit, a server that grants leases but fails on reports would fill the memory.
	if mayClaim && s.cancelClaim == nil && s.wanted() > 0 && len(s.finished) < s.slots+s.prefetchMax+itemsMax {
		s.claim(now)
	}
	claimWillCarry := mayClaim && !s.isPolling && (s.cancelClaim != nil || len(s.waiting) > 0)
	if len(s.finished) > 0 && !s.isReporting && !claimWillCarry && !now.Before(s.reportAt) {
		s.report(takeReports(&s.finished), &s.isReporting)
	}
	if len(s.withLargeLogs) > 0 && !s.isReportingLargeLogs {
		s.report(takeReports(&s.withLargeLogs), &s.isReportingLargeLogs)
	}
	if areTimersDue && !s.isRenewing {
		if due := s.dueRenewals(now); due != nil {
			s.renew(due)
		}
	}
	switch {
	case s.cancelAppend != nil || now.Before(s.logsAt):
	case s.running == 0:
		s.logsAt = time.Time{}
	case s.logsAt.IsZero():
		s.logsAt = now.Add(logInterval)
	default:
		s.appendLogs(now)
	}
}

func (s *session) start(l *lease, now time.Time) {
	var ctx context.Context
	ctx, l.cancel = context.WithCancel(WithJob(s.base, l.job))
	go runHandler(ctx, s.handler, l.job, s.Logger, func(report api.ReportItem) {
		took := time.Since(now)
		s.events <- func() {
			l.cancel()
			s.finish(l, report, took)
		}
	})
}

func (s *session) drain() {
	if s.isDraining {
		return
	}
	s.isDraining, s.isAnnouncing = true, true
	if s.ShutdownTimeout != 0 {
		s.stopJobsAt = time.Now().Add(s.ShutdownTimeout)
	}
	if s.cancelClaim != nil {
		time.AfterFunc(2*time.Second, s.cancelClaim)
	}
	go func() {
		s.notify(http.MethodPost, ":drain") // ends a long poll
		s.events <- func() { s.isAnnouncing = false }
	}()
}

// notify tries each node once. If none can be reached, the leases expire instead.
func (s *session) notify(method, action string) {
	request := api.Request{Method: method, Path: "/v1/workers/" + url.PathEscape(s.ID) + action}
	for tries := s.client.nodes.count(); tries > 0; tries-- {
		if err := s.client.callOnce(s.base, 3*time.Second, request, nil); !isUnavailable(err) {
			return
		}
	}
}

func (s *session) post(ctx context.Context, action string, within time.Duration, body, out any) error {
	return s.client.callOnce(ctx, within, api.Request{Method: http.MethodPost, Path: "/v1/leases:" + action, Body: body}, out)
}

func (s *session) claim(now time.Time) {
	var carried []*lease
	if !now.Before(s.reportAt) {
		carried = takeReports(&s.finished)
	}
	body := s.claimBody
	body.RequestID, body.Max, body.Reports = api.Ptr(s.requestID), api.Ptr(int64(s.wanted())), reportsOf(carried)
	// A claim with reports does not wait for work, so their acknowledgement is never delayed.
	body.WaitMS = new(int64)
	if s.isPolling = carried == nil; s.isPolling {
		*body.WaitMS = least(20*time.Second, s.Lease/3).Milliseconds()
	}
	ctx, cancel := context.WithCancel(s.base)
	s.cancelClaim = cancel
	go func() {
		defer cancel()
		body.Logs = logsOf(carried)
		var response api.ClaimResult
		err := s.post(ctx, "claim", 5*time.Second, body, &response)
		if err != nil && !isUnavailable(err) && carried != nil {
			s.sendReports(carried, body.Reports) // one of them may be the cause
			s.events <- func() { s.cancelClaim = nil }
			return
		}
		s.events <- func() { s.claimed(now, carried, response, err) }
	}()
}

func (s *session) claimed(sent time.Time, carried []*lease, response api.ClaimResult, err error) {
	now := time.Now()
	s.cancelClaim, s.isPolling = nil, false
	switch {
	case isUnavailable(err):
		// The request id stays: if the claim arrived, the server returns the same leases.
		if s.claimAt = now.Add(s.claimBackoff.next(retryAfter(err))); !s.isDraining {
			s.Logger.Printf("%v; cannot claim jobs, trying again", err)
		}
		s.retryReports(carried, s.claimAt)
	case err != nil:
		s.failure = err
		s.drain()
	default:
		s.claimBackoff, s.requestID, s.timersAt = 0, randomID(), now
		if queues := s.claimBody.Queues; len(s.Queues) == 0 {
			s.claimBody.Queues = append(append([]string{}, queues[1:]...), queues[0])
		}
		if carried == nil {
			s.claimAt = now.Add(milliseconds(response.PollAfterMS))
		}
		for _, grant := range response.Leases {
			if l := newLease(grant, response.ServerTime, sent, now, s.StopGrace); s.held[l.leaseKey] == nil {
				s.held[l.leaseKey], s.waiting = l, append(s.waiting, l)
				l.job.output.isClosed = !response.AcceptsLogs
			}
		}
		s.acknowledge(carried, response.Reports, response.Drain)
	}
}

func reportsOf(taken []*lease) (reports []api.ReportItem) {
	for _, l := range taken {
		reports = append(reports, l.report)
	}
	return reports
}

func (s *session) report(taken []*lease, isInFlight *bool) {
	*isInFlight = true
	go func() {
		s.sendReports(taken, reportsOf(taken))
		s.events <- func() { *isInFlight = false }
	}()
}

// sendReports runs outside the loop. The server rejects a whole request for one bad report, and halving finds that one.
func (s *session) sendReports(taken []*lease, reports []api.ReportItem) {
	var response api.ReportResults
	body := api.ReportLeases{WorkerID: s.ID, Leases: reports, Logs: logsOf(taken)}
	err := s.post(s.base, "report", tryTimeMax, body, &response)
	if half := len(taken) / 2; isBadContent(err) && half > 0 {
		s.sendReports(taken[:half], reports[:half])
		s.sendReports(taken[half:], reports[half:])
		return
	}
	if isBadContent(err) && body.Logs != nil {
		body.Logs = nil
		err = s.post(s.base, "report", tryTimeMax, body, &response)
	}
	if isBadContent(err) {
		s.Logger.Printf("%v; sending the outcome of job %s again without its result or error", err, taken[0].executionID)
		reports = []api.ReportItem{withoutUserData(reports[0])}
		err = s.post(s.base, "report", tryTimeMax, api.ReportLeases{WorkerID: s.ID, Leases: reports}, &response)
	}
	s.events <- func() {
		var refused *RefusedError
		switch {
		case err == nil:
			s.reportBackoff = 0
			s.acknowledge(taken, response.Results, response.Drain)
		case errors.As(err, &refused) && refused.Status/100 == 4:
			s.Logger.Printf("%v; the server rejected the outcomes of %d jobs, so they may run again", err, len(taken))
			s.acknowledge(taken, nil, false)
		default:
			s.Logger.Printf("%v; cannot report finished jobs, trying again", err)
			s.retryReports(taken, time.Now().Add(s.reportBackoff.next(retryAfter(err))))
		}
	}
}

func (s *session) retryReports(taken []*lease, at time.Time) {
	for _, l := range taken {
		// The server accepts a repeat of a report that arrived, even after the lease has ended.
		if at.Before(l.deadline.Add(time.Minute)) {
			l.isSent, s.finished, s.reportAt, s.timersAt = false, append(s.finished, l), at, time.Now()
		} else {
			s.Logger.Printf("punctual: the outcome of job %s could not be sent to the server, so the job may run again", l.executionID)
			delete(s.held, l.leaseKey)
		}
	}
}

func (s *session) acknowledge(taken []*lease, results []api.ReportResult, mustDrain bool) {
	for _, result := range results {
		if result.Status != api.ReportStatusOk {
			s.Logger.Printf("punctual: the outcome of job %s was not recorded because its lease had already ended (%s)",
				result.ExecutionID, deref(result.Reason))
		}
	}
	for _, l := range taken {
		delete(s.held, l.leaseKey)
	}
	if mustDrain {
		s.drain()
	}
}

func (s *session) renew(due []*lease) {
	s.isRenewing = true
	shortest := s.Lease
	for _, l := range due {
		shortest = least(shortest, l.length)
	}
	go func() {
		s.sendRenewals(due, greatest(shortest/6, 150*time.Millisecond)) // leaves time for several tries
		s.events <- func() { s.isRenewing, s.timersAt = false, time.Now() }
	}()
}

// sendRenewals runs outside the loop. If the server rejects a progress value, halving finds it, and only it is dropped.
func (s *session) sendRenewals(due []*lease, within time.Duration) {
	body, progress, hasProgress := api.RenewLeases{WorkerID: s.ID}, make([]*json.RawMessage, len(due)), false
	for i, l := range due {
		progress[i] = l.job.progress.Load()
		hasProgress = hasProgress || progress[i] != nil
		body.Leases = append(body.Leases, api.RenewItem{
			ExecutionID: l.executionID, Attempt: l.attempt, FencingToken: l.fencingToken, Progress: deref(progress[i]),
		})
	}
	var response api.ReportResults
	sent := time.Now()
	err := s.post(s.base, "renew", within, body, &response)
	if half := len(due) / 2; isBadContent(err) && hasProgress && half > 0 {
		s.sendRenewals(due[:half], within)
		s.sendRenewals(due[half:], within)
		return
	}
	if isBadContent(err) && hasProgress {
		s.Logger.Printf("%v; dropping the progress value of %s", err, due[0].executionID)
		body.Leases[0].Progress, sent = nil, time.Now()
		err = s.post(s.base, "renew", within, body, &response)
	}
	if err == nil && len(response.Results) != len(due) {
		err = errors.New("punctual: the response does not have a result for each lease")
	}
	s.events <- func() {
		now := time.Now()
		if s.timersAt = now; err != nil {
			s.Logger.Printf("%v; cannot renew the leases of %d jobs, trying again", err, len(due))
			pause := s.renewBackoff.next(retryAfter(err))
			for _, l := range due {
				l.renewAt = now.Add(least(pause, l.length/6))
			}
			return
		}
		s.renewBackoff = 0
		for i, l := range due {
			l.job.progress.CompareAndSwap(progress[i], nil)
			l.renewed(response.Results[i], response.ServerTime, sent, now)
		}
	}
}

func isUnavailable(err error) bool { return errors.As(err, new(*UnavailableError)) }

func retryAfter(err error) time.Duration {
	failure := &UnavailableError{}
	errors.As(err, &failure)
	return failure.retryAfter
}

func isBadContent(err error) bool {
	var refused *RefusedError
	return errors.As(err, &refused) && (refused.Status == 400 || refused.Status == 413 || refused.Status == 422)
}
