// Package hiddenfield is the one way in which the packages of this library reach what a public type hides.
//
// The public type embeds a [Value] under an unexported name. That adds no exported field or method:
//
//	type Option struct{ opener }
//	type opener = hiddenfield.Value[linkapi.Opener]
//
// [Get] and [Ref] then work on the public type. Programs can't call them, because this package is internal.
package hiddenfield

// A Value holds the hidden part of the struct that embeds it.
type Value[T any] struct{ value T }

func (v Value[T]) get() T   { return v.value }
func (v *Value[T]) ref() *T { return &v.value }

// New returns the hidden part for a new public value.
func New[T any](value T) Value[T] { return Value[T]{value} }

// Public is a type that embeds a Value.
type Public[T any] interface{ get() T }

// Get returns the hidden part of a public value.
func Get[T any](public Public[T]) T { return public.get() }

// Ref returns a pointer to the hidden part of a public value, for setting it.
func Ref[T any](public interface{ ref() *T }) *T { return public.ref() }
