package punctual

import "reflect"

// withDefaults puts the client's defaults under the options.
func (c *Client) withDefaults(own Options) Options {
	if c == nil || reflect.ValueOf(&c.Defaults).Elem().IsZero() {
		return own
	}
	all := own.over(c.Defaults)
	if base := c.Defaults.Retry; base != nil && own.Retry != nil {
		retry := *own.Retry
		for i, fields := 0, reflect.ValueOf(&retry).Elem(); i < fields.NumField(); i++ {
			if fields.Field(i).IsZero() {
				fields.Field(i).Set(reflect.ValueOf(*base).Field(i))
			}
		}
		all.Retry = &retry
	}
	return all
}
