package punctual

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"punctual/api"
)

func codeOf(err error) string {
	refused := &RefusedError{}
	errors.As(err, &refused)
	return refused.Code
}

func TestRedirectsAndForeignResponsesAreErrors(t *testing.T) {
	for status, bodies := range map[int][]string{200: {"{}", "<html>", "null", ""}, 204: {""}, 302: {""}, 307: {`{"execution_id":"a"}`}} {
		for _, body := range bodies {
			client := connect(transport(func(*http.Request) (*http.Response, error) {
				return respond(status, body, http.Header{"Location": {nodeURL}})
			}))
			_, err := newTask[int, int]().Enqueue(ctx, client, 1)
			equal(t, codeOf(err), "not_punctual")
		}
	}
}

func TestALostResponseIsRetriedWithoutADuplicate(t *testing.T) {
	tries := 0
	client := connect(transport(func(r *http.Request) (*http.Response, error) {
		response, err := forward(r)
		if tries++; tries == 1 {
			return nil, io.ErrUnexpectedEOF
		}
		return response, err
	}))
	task := newTask[int, int]()
	must(task.Enqueue(ctx, client, 1))
	equal(t, tries, 2)
	equal(t, len(stored(task)), 1)
}

func stored[Result any](task Task[int, Result]) []api.Execution {
	options := &api.ListExecutionsOptions{Queue: task.defaults.Queue, View: "full", PageSize: 1000}
	return must(connect(nil).ListExecutions(ctx, "default", options)).Items
}

func TestTheClientSkipsADeadNodeAndFollowsAListedLeader(t *testing.T) {
	for leader, want := range map[string]string{"http://d": "[a b d d]", "http://unlisted": "[a b c d]"} {
		var asked []string
		through := transport(func(r *http.Request) (*http.Response, error) {
			if asked = append(asked, r.URL.Host); r.URL.Host == "a" {
				return nil, io.EOF
			} else if r.URL.Host == "d" {
				return respond(200, "{}", nil)
			}
			return respond(200, "{}", http.Header{"X-Leader": {leader}})
		})
		client := must(NewClient(Config{Servers: []string{"a,b", "c", "d"}, Transport: through}))
		for i := 0; i < 3; i++ {
			must(client.GetCluster(ctx, nil))
		}
		equal(t, asked, want)
	}
}

func TestAnUnlistedLeaderIsUsedOnlyIfItHasTheSameID(t *testing.T) {
	var probes atomic.Int64
	through := transport(func(r *http.Request) (*http.Response, error) {
		if r.URL.Host == "listed" {
			return respond(200, "{}", http.Header{"X-Leader": {"http://ours"}, "X-Leader-Id": {"ours"}})
		}
		equal(t, r.URL.Path+r.Header.Get("Authorization"), "/readyz")
		probes.Add(1)
		return respond(200, "{}", http.Header{"X-Leader-Id": {r.URL.Host}})
	})
	client := must(NewClient(Config{Servers: []string{"listed"}, Token: "secret", Transport: through}))
	client.nodes.probe("http://another", "ours")
	equal(t, client.nodes.current(), "http://listed")
	must(client.GetCluster(ctx, nil))
	until(t, func() bool { return client.nodes.current() == "http://ours" })
	client.nodes.failed("http://ours")
	equal(t, []any{client.nodes.current(), probes.Load()}, "[http://listed 2]")
	equal(t, mayProbe("http://ours", "https://listed") || mayProbe("http://127.0.0.1:7070", "http://listed"), false)
}

func TestTheContextEndsRetriesAndWaiting(t *testing.T) {
	limited, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	down := connect(transport(func(*http.Request) (*http.Response, error) { return nil, io.EOF }))
	_, err := down.GetCluster(limited, nil)
	equal(t, isUnavailable(err) && errors.Is(err, context.DeadlineExceeded), true)

	handle := must(newTask[int, int]().Enqueue(ctx, connect(nil), 1))
	waiting, cancel := context.WithCancel(ctx)
	time.AfterFunc(50*time.Millisecond, cancel)
	_, err = handle.Result(waiting)
	equal(t, errors.Is(err, context.Canceled), true)
}

func TestTheEnvironmentOfTheCLI(t *testing.T) {
	var seen string
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seen = r.Header.Get("Authorization") + " " + r.URL.Path
		io.WriteString(w, `{"execution_id":"a"}`)
	}))
	defer server.Close()
	save := func(variable, content string) {
		t.Setenv(variable, filepath.Join(t.TempDir(), "file"))
		equal(t, os.WriteFile(os.Getenv(variable), []byte(content), 0o600), nil)
	}
	t.Setenv("PUNCTUAL_SERVER", " "+server.URL+"/,")
	t.Setenv("PUNCTUAL_TENANT", "shop")
	t.Setenv("PUNCTUAL_TOKEN", "overridden")
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	save("PUNCTUAL_CA_FILE", "\ufeff"+strings.ReplaceAll(string(authority), "\n", "\r"))
	for _, content := range []string{"ab", "\ufeffab\r\n", "\xff\xfea\x00b\x00\r\x00\n\x00", "\xfe\xff\x00a\x00b"} {
		save("PUNCTUAL_TOKEN_FILE", content)
		must(newTask[int, int]().Enqueue(ctx, must(NewClient(Config{})), 1))
		equal(t, seen, "Bearer ab /v1/tenants/shop/executions")
	}
	save("PUNCTUAL_TOKEN_FILE", "two words")
	_, err := NewClient(Config{})
	contains(t, err, "must contain one token")
	_, err = NewClient(Config{Servers: []string{"ftp://host"}})
	contains(t, err, "is not the address of a server")
}

func TestGeneratedCalls(t *testing.T) {
	client, id := connect(nil), "s"+randomID()
	schedule := api.Schedule{Kind: api.Ptr("report"), Description: api.Ptr("text"), Rule: api.Rule{Cron: api.Ptr("0 9 * * MON")}}
	schedule.Rule.TimeZone = api.Ptr("Europe/Berlin")
	created := must(client.PutSchedule(ctx, "default", id, schedule, nil))
	unchanged := &api.PatchScheduleOptions{IfMatch: *created.Revision}
	equal(t, deref(must(client.PatchSchedule(ctx, "default", id, map[string]any{"description": nil}, unchanged)).Description), "")
	_, err := client.PatchSchedule(ctx, "default", id, api.SchedulePatch{Priority: api.Ptr[int64](0)}, unchanged)
	equal(t, codeOf(err) != "", true)
	must(client.PauseSchedule(ctx, "default", id, nil, nil))
	_, err = client.GetSchedule(ctx, "default", id+":explain", nil)
	equal(t, codeOf(err) != "", true)
	equal(t, client.DeleteSchedule(ctx, "default", id, nil), nil)

	due := time.Now().Add(time.Hour).In(time.FixedZone("", 3600))
	body := api.SubmitExecution{Kind: &id, DueAt: &due, Payload: json.RawMessage("18446744073709551615")}
	must(client.SubmitExecution(ctx, "default", body, nil))
	page := must(client.ListExecutions(ctx, "default", &api.ListExecutionsOptions{Kind: id, DueFrom: time.Now(), View: "full"}))
	equal(t, string(page.Items[0].Payload), "18446744073709551615")
}

func TestResponsesFitTheGeneratedTypes(t *testing.T) {
	calls, decoded := reflect.ValueOf(connect(nil).Calls), 0
	for i := 0; i < calls.NumMethod(); i++ {
		name, method := calls.Type().Method(i).Name, calls.Method(i)
		if !strings.HasPrefix(name, "Get") && !strings.HasPrefix(name, "List") {
			continue
		}
		arguments := []reflect.Value{reflect.ValueOf(ctx)}
		for len(arguments) < method.Type().NumIn()-1 {
			arguments = append(arguments, reflect.ValueOf("default"))
		}
		results := method.Call(append(arguments, reflect.Zero(method.Type().In(len(arguments)))))
		if err, _ := results[len(results)-1].Interface().(error); err == nil {
			decoded++
		} else if codeOf(err) == "" || codeOf(err) == "not_punctual" {
			t.Errorf("%s: %v", name, err)
		}
	}
	equal(t, decoded > 20, true)
}

func TestOptions(t *testing.T) {
	client, due := connect(nil), time.Now().Add(time.Hour).Truncate(time.Second)
	task := newTask[int, int]().With(Options{MaxAttempts: 7, Labels: map[string]string{"a": "1"}, Delay: time.Minute})
	unique := task.With(Options{
		Priority: api.Ptr[int64](0), Labels: map[string]string{"b": "2"}, RunAt: due, UniqueKey: randomID(), Timeout: time.Minute,
	})
	handle := must(unique.Enqueue(ctx, client, 1))
	equal(t, must(unique.Enqueue(ctx, client, 2)).ID, handle.ID)
	got := must(handle.Execution(ctx))
	equal(t, []any{got.Priority, *got.Retry.MaxAttempts, got.Labels, got.DueAt.Equal(due), *got.Timeouts.Attempt}, "[0 7 map[a:1 b:2] true 1m]")
	equal(t, task.defaults.Labels, "map[a:1]")
	must(handle.Cancel(ctx))
	_, err := task.Handle(client, handle.ID).Result(ctx)
	contains(t, err, "ended as cancelled")
}

func TestASilentNodeIsLeftAndGetsNoRequestForASecret(t *testing.T) {
	var probes, writes atomic.Int64
	through := transport(func(r *http.Request) (*http.Response, error) {
		if r.URL.Host == "live" {
			return respond(200, "{}", nil)
		} else if r.URL.Path == "/readyz" {
			probes.Add(1)
		} else if r.Method == http.MethodPost {
			writes.Add(1)
		}
		<-r.Context().Done()
		return nil, r.Context().Err()
	})
	client := must(NewClient(Config{Servers: []string{"silent", "live"}, Transport: through}))
	err := client.Call(ctx, api.Request{Method: http.MethodPost, Path: "/v1/tokens"}, nil)
	equal(t, []any{err, probes.Load() > 0, writes.Load()}, "[<nil> true 0]")
}
