package punctual

import (
	"errors"
	"reflect"
)

// retries applies RetryOn and Retry.NonRetryable to a handler's error and the errors that it wraps.
func (o Options) retries(err error) bool {
	if o.nonRetryableEntry(err) != "" {
		return false
	}
	for _, wanted := range o.RetryOn {
		if target := reflect.ValueOf(wanted); target.IsValid() && target.IsZero() && target.Kind() == reflect.Pointer {
			if errors.As(err, reflect.New(target.Type()).Interface()) {
				return true
			}
		} else if errors.Is(err, wanted) {
			return true
		}
	}
	return o.RetryOn == nil
}

// nonRetryableEntry returns the entry of Retry.NonRetryable that matches the error, or "".
func (o Options) nonRetryableEntry(err error) string {
	for _, name := range deref(o.Retry).NonRetryable {
		if name != "Error" && wrapsType(err, name, 100) {
			return name
		}
	}
	return ""
}

func wrapsType(err error, name string, depth int) bool {
	if err == nil || depth == 0 {
		return false
	}
	inner := []error{errors.Unwrap(err)}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		inner = joined.Unwrap()
	}
	return errorType(err) == name || filter(inner, func(one error) bool { return wrapsType(one, name, depth-1) }) != nil
}
