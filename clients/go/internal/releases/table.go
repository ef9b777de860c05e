package main

import (
	"encoding/json"
	"math"
	"math/big"
	"net/netip"
	"strings"
	"time"
)

type (
	status  string
	masked  string
	email   string
	opaque  struct{ value int }
	order   struct{ Count int }
	partial struct {
		ID    int
		Hash  string `json:"-"`
		cache int
	}
	day   struct{ time.Time }
	login struct{ User, Password string }
	// renamed also reads the former name of its field.
	renamed struct{ Quantity int }
)

func (masked) MarshalText() ([]byte, error) { return []byte("***"), nil }
func (d day) MarshalJSON() ([]byte, error)  { return d.Truncate(24 * time.Hour).MarshalJSON() }
func (l login) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]string{"User": l.User, "Password": "[REDACTED]"})
}

func (e *email) UnmarshalText(text []byte) error {
	*e = email(strings.ToLower(string(text)))
	return nil
}

func (r *renamed) UnmarshalJSON(content []byte) error {
	var both struct{ Count, Quantity int }
	err := json.Unmarshal(content, &both)
	r.Quantity = both.Count + both.Quantity
	return err
}

// change has the marks of a value as an argument and as a result.
type change struct{ argument, result map[string]string }

var (
	discarded = map[string]string{"0.3.0": "corrected: the result was thrown away"}
	same      = change{}
	rejected  = change{map[string]string{"0.3.0": "corrected: an ordinary value was rejected"}, discarded}
	lost      = change{map[string]string{"0.2.0": "corrected: the content was lost"}, discarded}
)

func bothWays[T any](name string, value T, marks change) {
	add("argument."+name, "argument", marks.argument, value, func(got T) string { return describe(got) })
	add("result."+name, "result", marks.result, 0, func(int) T { return value })
}

// value sends the value under its own type, and inside an interface.
func value[T any](name string, v T, declared, inInterface change) {
	bothWays("field."+name, struct{ V T }{v}, declared)
	bothWays("map."+name, map[string]any{"v": v}, inInterface)
	bothWays[any]("any."+name, []any{v}, inInterface)
}

func versions[Got any](name string, sent any, expect string) {
	content, err := json.Marshal(sent)
	check(err)
	add("versions."+name, "versions", nil, json.RawMessage(content), func(got Got) string { return describe(got) }).Expect = expect
}

func fillTable() {
	at := time.Date(2030, 1, 2, 3, 4, 5, 6, time.UTC)
	value("bool", true, same, same)
	value("zero", 0, same, same)
	value("int64", int64(math.MinInt64), same, same)
	value("uint64", uint64(math.MaxUint64), same, same)
	value("float", float32(0.1), same, same)
	value("nan", math.NaN(), same, same)
	value("text", "é😀\x00<", same, same)
	value("stars", "***", same, same)
	value("nil", (*int)(nil), same, same)
	value("empty", []int{}, same, same)
	value("array", [2]string{"a", "b"}, same, same)
	value("nested", map[string][]int{"a": {1}}, same, same)
	value("number", json.Number("12345678901234567890"), same, same)
	value("raw", json.RawMessage(`{ "a": 1 }`), same, same)
	value("time", at, same, rejected)
	value("offset", at.In(time.FixedZone("", 3600)), same, rejected)
	value("time-pointer", &at, same, rejected)
	value("duration", time.Second, same, rejected)
	value("named", status("paid"), same, rejected)
	value("struct", order{5}, same, rejected)
	value("structs", []order{{5}}, same, rejected)
	value("bytes", []byte("\xff"), same, rejected)
	value("integer-keys", map[int]bool{1: true}, same, rejected)
	value("big", big.NewInt(7), same, rejected)
	value("address", netip.MustParseAddr("2001:db8::1"), same, rejected)
	value("partial", partial{7, "a", 1}, rejected, rejected)
	value("normalised", email("Ann@Example.com"), rejected, rejected)
	value("day", day{at}, rejected, rejected)
	value("masked", masked("hunter2"), lost, lost)
	value("masked-field", login{"ann", "hunter2"}, lost, lost)
	value("opaque", opaque{1}, lost, lost)
	value("not-utf8", "a\xff", lost, lost)

	type larger struct{ Count, Added int }
	type tagged struct {
		Quantity int `json:"Count"`
	}
	versions[larger]("added", order{5}, "main.larger {Count:5 Added:0}")
	versions[order]("removed", larger{5, 1}, "main.order {Count:5}")
	versions[tagged]("renamed-with-tag", order{5}, "main.tagged {Quantity:5}")
	versions[renamed]("renamed-with-alias", order{5}, "main.renamed {Quantity:5}")
	versions[string]("time-to-string", at, "string 2030-01-02T03:04:05.000000006Z")
	versions[float64]("integer-to-float", 5, "float64 5")
	versions[int]("float-to-integer", 0.5, "error")
	versions[int]("string-to-integer", "5", "error")
}
