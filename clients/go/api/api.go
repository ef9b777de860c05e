// Package api has the types and endpoints of Punctual's HTTP API, generated from its OpenAPI document.
// A punctual.Client has all methods of [Calls].
//
// Optional fields are pointers, slices or maps, and are not sent if nil or empty. The options of a call may be nil.
package api

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"reflect"
	"strings"
	"time"
)

// Request is one request to the API.
type Request struct {
	Method string
	Path   string // percent-encoded
	Query  url.Values
	Header http.Header
	Body   any // encoded as JSON, unless nil
}

// Caller sends a request and decodes the response into out, unless out is nil.
type Caller interface {
	Call(ctx context.Context, request Request, out any) error
}

// Calls has a method for each endpoint.
type Calls struct {
	Caller Caller
}

// Page is one page of a list. NextCursor is empty on the last page.
type Page[Item any] struct {
	Items      []Item `json:"items"`
	NextCursor string `json:"next_cursor"`
}

// Ptr returns a pointer to the value, for optional fields.
func Ptr[T any](value T) *T { return &value }

func at(pattern string, parts ...string) string {
	escaped := make([]any, len(parts))
	for i, part := range parts {
		// PathEscape keeps a colon, which would start an action such as ":cancel".
		escaped[i] = strings.ReplaceAll(url.PathEscape(part), ":", "%3A")
	}
	return fmt.Sprintf(pattern, escaped...)
}

func fetch[T any](ctx context.Context, c Calls, method, path string, body, options any) (*T, error) {
	out := new(T)
	if err := send(ctx, c, method, path, body, options, out); err != nil {
		return nil, err
	}
	return out, nil
}

func send(ctx context.Context, c Calls, method, path string, body, options, out any) error {
	request := Request{Method: method, Path: path, Query: url.Values{}, Header: http.Header{}, Body: body}
	if value := reflect.ValueOf(body); value.Kind() == reflect.Pointer && value.IsNil() {
		request.Body = nil
	}
	fields := reflect.ValueOf(options).Elem()
	for i := 0; fields.IsValid() && i < fields.NumField(); i++ {
		field, tag := fields.Field(i), fields.Type().Field(i).Tag
		if field.IsZero() {
			continue
		}
		if name := tag.Get("header"); name != "" {
			request.Header.Set(name, field.String())
		} else {
			request.Query[tag.Get("query")] = queryValues(reflect.Indirect(field))
		}
	}
	return c.Caller.Call(ctx, request, out)
}

func queryValues(field reflect.Value) (values []string) {
	if instant, ok := field.Interface().(time.Time); ok {
		return []string{instant.UTC().Format(time.RFC3339Nano)}
	}
	if field.Kind() != reflect.Slice {
		return []string{fmt.Sprint(field.Interface())}
	}
	for i := 0; i < field.Len(); i++ {
		values = append(values, queryValues(field.Index(i))...)
	}
	return values
}
