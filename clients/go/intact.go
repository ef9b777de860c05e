package punctual

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"sync"
	"time"
	"unicode/utf8"
)

// A task gets the value that was sent. encoding/json drops or alters many values without an error, so each value is decoded
// again and compared with the original. The JSON itself is always that of encoding/json, which older workers read too.

const jsonDepthMax = 64

var (
	timeType   = reflect.TypeOf(time.Time{})
	numberType = reflect.TypeOf(json.Number(""))
	rawType    = reflect.TypeOf(json.RawMessage{})
)

// ValueError means that an argument or a result would not arrive as it was sent.
type ValueError struct {
	// Path names the part of the value, such as args.Items[2].Price.
	Path string
	// Problem has the cause and the fix.
	Problem string

	cause error
}

// Unwrap returns the error of encoding/json, if there was one.
func (e *ValueError) Unwrap() error { return e.cause }

func (e *ValueError) Error() string { return cut(e.Path, 300) + " " + e.Problem }

func lost(format string, values ...any) *ValueError {
	return &ValueError{Problem: fmt.Sprintf(format, values...)}
}

func (e *ValueError) under(step string) *ValueError {
	e.Path = step + e.Path
	return e
}

// encodeIntact returns JSON that decodes to an equal value of the same type, or a *ValueError.
func encodeIntact(name string, sent reflect.Value) (json.RawMessage, error) {
	sent = addressable(sent)
	var loss *ValueError
	// Methods with a pointer receiver, as those of big.Int, are used only through the address.
	for _, source := range []reflect.Value{sent, sent.Addr()} {
		content, got, err := roundTrip(source, sent.Type())
		if err != nil {
			loss = locate(sent, err, 0)
			loss.cause = err
		} else if loss = (&comparison{}).compare(sent, got); loss == nil {
			return content, nil
		}
	}
	return nil, loss.under(name)
}

func roundTrip(source reflect.Value, into reflect.Type) (json.RawMessage, reflect.Value, error) {
	got := reflect.New(into)
	content, err := encode(source.Interface())
	if err == nil {
		err = decodeSafely(content, got.Interface())
	}
	return content, got.Elem(), err
}

// decodeSafely keeps a panic that the worker would have had from reaching the producer. An embedded nil pointer causes one.
func decodeSafely(content json.RawMessage, out any) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("decoding panics: %v", cause)
		}
	}()
	return decode(content, out)
}

// locate finds the innermost part that cannot be encoded or decoded, because the errors of encoding/json do not name it.
func locate(value reflect.Value, err error, depth int) *ValueError {
	if _, isOneOf := value.Interface().(interface{ isOneOf() }); isOneOf && value.Kind() == reflect.Struct {
		return lost("cannot be sent: %s", cut(err.Error(), 500))
	}
	if value.Kind() == reflect.Interface && value.Type().NumMethod() > 0 {
		return lost("has the interface type %s, which JSON cannot restore; use punctual.OneOf[%[1]s]", value.Type())
	}
	if depth < jsonDepthMax && !codingOf(value.Type()).isCustom {
		for _, part := range partsOf(value) {
			if _, _, err := roundTrip(addressable(part.value).Addr(), part.value.Type()); err != nil {
				return locate(part.value, err, depth+1).under(part.step)
			}
		}
	}
	if value.CanFloat() && (math.IsNaN(value.Float()) || math.IsInf(value.Float(), 0)) {
		return lost("is %v, which JSON cannot express; send a nil pointer or a string instead", value.Float())
	}
	return lost("cannot pass through JSON (%s); change it, or use a type with matching MarshalJSON and UnmarshalJSON methods",
		cut(err.Error(), 300))
}

type part struct {
	step  string
	value reflect.Value
}

// partsOf returns what encoding/json visits inside the value.
func partsOf(value reflect.Value) (parts []part) {
	switch value.Kind() {
	case reflect.Pointer, reflect.Interface:
		if !value.IsNil() {
			parts = append(parts, part{"", value.Elem()})
		}
	case reflect.Slice, reflect.Array:
		for i := 0; i < value.Len(); i++ {
			parts = append(parts, part{fmt.Sprintf("[%d]", i), value.Index(i)})
		}
	case reflect.Map:
		for entries := value.MapRange(); entries.Next(); {
			parts = append(parts, part{keyStep(entries.Key()), entries.Value()})
		}
	case reflect.Struct:
		value = addressable(value)
		for i := 0; i < value.NumField(); i++ {
			if field := value.Type().Field(i); (field.IsExported() || field.Anonymous) && field.Tag.Get("json") != "-" {
				parts = append(parts, part{"." + field.Name, fieldOf(value, i)})
			}
		}
	}
	return parts
}

func keyStep(key reflect.Value) string { return fmt.Sprintf("[%q]", fmt.Sprint(key)) }

func addressable(value reflect.Value) reflect.Value {
	if value.CanAddr() {
		return value
	}
	copied := reflect.New(value.Type()).Elem()
	copied.Set(value)
	return copied
}

// fieldOf returns a field of an addressable struct without the restrictions that reflect puts on unexported fields.
func fieldOf(value reflect.Value, i int) reflect.Value {
	field := value.Field(i)
	if field.CanInterface() {
		return field
	}
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}

// coding describes a type that encodes itself. Such a type may have several forms of one value, so its own Equal or Cmp
// method decides. That of other types does not: it may compare only an id.
type coding struct {
	isCustom bool
	equal    func(a, b reflect.Value) bool
}

var codings sync.Map // of reflect.Type to coding

func codingOf(kind reflect.Type) coding {
	if known, ok := codings.Load(kind); ok {
		return known.(coding)
	}
	var found coding
	switch reflect.New(kind).Interface().(type) {
	case interface{ isOneOf() }: // an error should name the part inside it
	case json.Marshaler, encoding.TextMarshaler, json.Unmarshaler, encoding.TextUnmarshaler:
		found.isCustom = true
	}
	for _, one := range []struct {
		name     string
		whenSame any
	}{{"Cmp", 0}, {"Equal", true}} {
		method, ok := reflect.PointerTo(kind).MethodByName(one.name)
		if !found.isCustom || !ok || method.Type.NumIn() != 2 || method.Type.NumOut() != 1 {
			continue
		}
		if other, whenSame := method.Type.In(1), one.whenSame; other == kind || other == reflect.PointerTo(kind) {
			found.equal = func(a, b reflect.Value) bool {
				if other != kind {
					b = addressable(b).Addr()
				}
				return method.Func.Call([]reflect.Value{addressable(a).Addr(), b})[0].Interface() == whenSame
			}
		}
	}
	codings.Store(kind, found)
	return found
}

// comparison compares a value with its decoded copy. Its errors never quote a value, which may be a secret.
type comparison struct {
	visited map[visit]bool // types that decode themselves can restore cycles
}

type visit struct {
	sent, got uintptr
	kind      reflect.Type
}

func (c *comparison) compare(sent, got reflect.Value) *ValueError {
	if got.Kind() == reflect.Interface {
		return c.inInterface(sent, got.Elem())
	}
	kind := sent.Type()
	if kind == rawType {
		return compareRaw(sent.Bytes(), got.Bytes())
	}
	if kind.Kind() == reflect.Struct && kind.ConvertibleTo(timeType) {
		return compareTimes(sent.Convert(timeType).Interface().(time.Time), got.Convert(timeType).Interface().(time.Time))
	}
	own := codingOf(kind)
	if own.equal == nil {
		if loss := c.byKind(sent, got); loss == nil || !own.isCustom {
			return loss
		}
	} else if own.equal(sent, got) {
		return nil
	}
	return lost("changes when its type %s is encoded and decoded; give the type MarshalJSON and UnmarshalJSON methods that "+
		"keep the whole value, or an Equal method if the copy is equivalent", kind)
}

func (c *comparison) byKind(sent, got reflect.Value) *ValueError {
	isSame := false
	switch sent.Kind() {
	case reflect.Struct:
		return c.fields(addressable(sent), addressable(got))
	case reflect.Slice, reflect.Array:
		if isSame = sent.Len() == got.Len(); isSame {
			return c.elements(sent, got)
		}
	case reflect.Map:
		if isSame = sent.Len() == 0 && got.Len() == 0; !isSame && !got.IsNil() {
			return c.entries(sent, got)
		}
	case reflect.Pointer:
		if isSame = sent.Pointer() == got.Pointer(); !isSame && !sent.IsNil() {
			return c.targets(sent, got)
		}
	case reflect.String:
		if isSame = sent.String() == got.String(); !isSame && !utf8.ValidString(sent.String()) {
			return lost("is not valid UTF-8; send it as []byte, or clean it with strings.ToValidUTF8")
		}
	case reflect.Float32, reflect.Float64:
		isSame = sent.Float() == got.Float() || math.IsNaN(sent.Float()) && math.IsNaN(got.Float())
	case reflect.Func, reflect.Chan:
		isSame = sent.IsNil() == got.IsNil()
	default:
		isSame = sent.Interface() == got.Interface()
	}
	if isSame {
		return nil
	}
	return lost("would arrive as another value; check that its field has a JSON name of its own")
}

func (c *comparison) fields(sent, got reflect.Value) *ValueError {
	for i := 0; i < sent.NumField(); i++ {
		loss := c.compare(fieldOf(sent, i), fieldOf(got, i))
		if loss == nil {
			continue
		}
		const optOut = "or tag it `punctual:\"-\"` if it need not arrive"
		field := sent.Type().Field(i)
		switch {
		case field.Tag.Get("punctual") == "-":
			continue
		case field.Tag.Get("json") == "-":
			loss = lost("is set, but its tag `json:\"-\"` leaves it out; remove that tag, %s", optOut)
		case !field.IsExported() && !field.Anonymous:
			loss = lost("is set, but JSON leaves out unexported fields; export it, %s", optOut)
		}
		return loss.under("." + field.Name)
	}
	return nil
}

func (c *comparison) elements(sent, got reflect.Value) *ValueError {
	if sent.Kind() == reflect.Slice && sent.Type().Elem().Kind() == reflect.Uint8 && sent.Type() == got.Type() &&
		bytes.Equal(sent.Bytes(), got.Bytes()) {
		return nil
	}
	for i := 0; i < sent.Len(); i++ {
		if loss := c.compare(sent.Index(i), got.Index(i)); loss != nil {
			return loss.under(fmt.Sprintf("[%d]", i))
		}
	}
	return nil
}

func (c *comparison) entries(sent, got reflect.Value) *ValueError {
	for entries := sent.MapRange(); entries.Next(); {
		found := got.MapIndex(entries.Key())
		if !found.IsValid() {
			return lost("has a key that changes in JSON; use integers or valid UTF-8 as keys").under(keyStep(entries.Key()))
		}
		if loss := c.compare(entries.Value(), found); loss != nil {
			return loss.under(keyStep(entries.Key()))
		}
	}
	if sent.Len() != got.Len() {
		return lost("would arrive with more entries; check that its field has a JSON name of its own")
	}
	return nil
}

func (c *comparison) targets(sent, got reflect.Value) *ValueError {
	if got.IsNil() {
		return lost("would arrive as a nil pointer; give its field a JSON name of its own, and do not point to a nil value")
	}
	pair := visit{sent.Pointer(), got.Pointer(), sent.Type()}
	if c.visited[pair] {
		return nil
	}
	if c.visited == nil {
		c.visited = map[visit]bool{}
	}
	c.visited[pair] = true
	return c.compare(sent.Elem(), got.Elem())
}

// inInterface accepts built-in types in their JSON form: a number as json.Number, a list as []any, a map as map[string]any.
// A named type carries a meaning that the receiver could not see.
func (c *comparison) inInterface(sent, got reflect.Value) *ValueError {
	if sent.Kind() == reflect.Interface {
		sent = sent.Elem()
	}
	if !sent.IsValid() {
		if got.IsValid() {
			return lost("is nil, but would arrive with a value; check that its field has a JSON name of its own")
		}
		return nil
	}
	kind, arrives := sent.Type(), reflect.TypeOf(nil)
	if got.IsValid() {
		arrives = got.Type()
	}
	switch {
	case kind == arrives:
		return c.compare(sent, got)
	case kind == rawType:
		content, _ := encode(sent.Interface()) // it has been encoded before
		return compareRaw(sent.Bytes(), content)
	case kind.PkgPath() != "":
	case kind.Kind() == reflect.Pointer:
		return c.inInterface(sent.Elem(), got)
	case arrives == nil && (kind.Kind() == reflect.Slice || kind.Kind() == reflect.Map) && sent.IsNil():
		return nil
	case arrives == numberType && (sent.CanInt() || sent.CanUint() || sent.CanFloat()):
		return nil
	case arrives == reflect.TypeOf([]any{}) && (kind.Kind() == reflect.Slice || kind.Kind() == reflect.Array):
		return c.byKind(sent, got)
	case arrives == reflect.TypeOf(map[string]any{}) && kind.Kind() == reflect.Map && kind.Key() == arrives.Key():
		return c.byKind(sent, got)
	}
	return lost("holds a %s in an interface, and would arrive as %v; declare it with its own type, or use punctual.OneOf",
		kind, arrives)
}

func compareRaw(sent, got []byte) *ValueError {
	if !utf8.Valid(sent) {
		return lost("is not valid UTF-8, so it is not JSON; send it as []byte")
	}
	compact := func(text []byte) string {
		var buffer bytes.Buffer
		_ = json.Compact(&buffer, text) // empty text stays empty
		return or(buffer.String(), "null")
	}
	if compact(sent) != compact(got) {
		return lost("would arrive as other JSON; check that its field has a JSON name of its own")
	}
	return nil
}

// compareTimes ignores what belongs to one process: the monotonic reading, and the rules of the Location.
func compareTimes(sent, got time.Time) *ValueError {
	_, sentOffset := sent.Zone()
	if _, gotOffset := got.Zone(); !sent.Equal(got) || sentOffset != gotOffset {
		return lost("would arrive as another time; send a time.Time in UTC, in a field with a JSON name of its own")
	}
	return nil
}
