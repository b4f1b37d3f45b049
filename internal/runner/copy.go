package runner

import (
	"reflect"

	"github.com/libcluster-go/cluster/strategy"
)

// detach returns a strategy that doesn't change when the caller loads a new configuration into the
// same variables. Otherwise the next Apply would compare the new settings with themselves.
func detach(s strategy.Strategy) strategy.Strategy {
	// If no method has a pointer receiver, as with &static.Strategy{}, a copy of the value works
	// too.
	v := reflect.ValueOf(s)
	if v.Kind() == reflect.Pointer && v.Elem().NumMethod() == v.NumMethod() {
		v = v.Elem()
	}

	// Any other strategy with a slice or a map can't be compared, and is restarted anyway.
	if _, ok := s.(strategy.Equaler); ok {
		v = clone(v)
	}
	s, _ = reflect.TypeAssert[strategy.Strategy](v)
	return s
}

// clone copies a value with its slices, maps and exported fields. It doesn't follow pointers or
// interfaces, which hold shared things such as clients.
func clone(v reflect.Value) reflect.Value {
	c := reflect.New(v.Type()).Elem()
	c.Set(v)

	switch {
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			if c.Field(i).CanSet() {
				c.Field(i).Set(clone(v.Field(i)))
			}
		}
	case v.Kind() == reflect.Slice && !v.IsNil():
		c.Set(reflect.MakeSlice(v.Type(), v.Len(), v.Len()))
		for i := range v.Len() {
			c.Index(i).Set(clone(v.Index(i)))
		}
	case v.Kind() == reflect.Map && !v.IsNil():
		c.Set(reflect.MakeMap(v.Type()))
		for key, value := range v.Seq2() {
			c.SetMapIndex(key, clone(value))
		}
	}
	return c
}

// same reports whether a running strategy can be left alone.
func same(running, next strategy.Strategy) bool {
	if e, ok := running.(strategy.Equaler); ok {
		return e.Equal(next)
	}
	return reflect.ValueOf(running).Comparable() && running == next
}
