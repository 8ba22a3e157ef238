package contract

import (
	"fmt"
	"reflect"
	"slices"
)

// Require panics if a function or an interface among the fields of the struct options is nil, unless it is named as
// optional. A released package accepts nil there, and then runs without whatever that field guards.
func Require(options any, optional ...string) {
	for field, value := range reflect.ValueOf(options).Fields() {
		kind := field.Type.Kind()
		if (kind == reflect.Func || kind == reflect.Interface) && value.IsNil() &&
			!slices.Contains(optional, field.Name) {
			panic(fmt.Sprintf("%T.%s is required", options, field.Name))
		}
	}
}
