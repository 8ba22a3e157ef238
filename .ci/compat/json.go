package main

import (
	"cmp"
	"go/types"
	"reflect"
	"slices"
	"strings"
)

// JSON is checked twice. Go types show every field, including those that only a rare state produces. Real responses
// show that each route and command still returns its type.

// compareJSONTypes compares each type with the closest candidate for its successor. A type that other modules can name
// keeps that name, although it may move to another package. Any other type may also be renamed.
func compareJSONTypes(old, cur []*types.Package) result {
	r := result{name: "JSON types"}
	for _, t := range declaredTypes(old) {
		public := importable(t.Pkg())
		if len(jsonTags(t.Type())) == 0 {
			continue
		}
		if public && !t.Exported() {
			continue // stored and wire formats, which the upgrade tests cover
		}
		candidates := slices.DeleteFunc(declaredTypes(cur), func(c *types.TypeName) bool {
			return c.Name() != t.Name() && (public || importable(c.Pkg()))
		})
		name := t.Pkg().Path() + "." + t.Name()
		want := facts{}
		want.addType(name, t.Type(), nil)
		closest := compare("", want, nil).breaks
		for _, c := range candidates {
			got := facts{}
			got.addType(name, c.Type(), nil)
			if breaks := compare("", want, got).breaks; len(breaks) < len(closest) {
				closest = breaks
			}
		}
		r.compared += len(want)
		r.breaks = append(r.breaks, closest...)
	}
	return r
}

func jsonTags(t types.Type) (tags []string) {
	if s, ok := t.Underlying().(*types.Struct); ok {
		for i := range s.NumFields() {
			if tag := reflect.StructTag(s.Tag(i)).Get("json"); tag != "" {
				tags = append(tags, tag)
			}
		}
	}
	return tags
}

// optionalFields returns the names of fields that a response may omit.
func optionalFields(all []*types.Package) map[string]bool {
	optional := map[string]bool{}
	for _, t := range declaredTypes(all) {
		for _, tag := range jsonTags(t.Type()) {
			if name, options, _ := strings.Cut(tag, ","); strings.Contains(options, "omit") {
				optional[name] = true
			}
		}
	}
	return optional
}

// addType records how encoding/json represents t. outer holds the enclosing types and ends recursion.
func (f facts) addType(path string, t types.Type, outer []types.Type) {
	if t = types.Unalias(t); slices.Contains(outer, t) || len(outer) > 8 {
		return
	}
	outer = append(outer, t)
	if method, _, _ := types.LookupFieldOrMethod(t, true, nil, "MarshalText"); method != nil {
		f[path] = "string"
		return
	}
	switch t := t.Underlying().(type) {
	case *types.Basic:
		switch {
		case t.Info()&types.IsInteger != 0:
			f[path] = "integer"
		case t.Info()&types.IsFloat != 0:
			f[path] = "number"
		default:
			f[path] = t.Name()
		}
	case *types.Pointer:
		f.addType(path, t.Elem(), outer)
	case *types.Slice:
		f.addType(path+"[]", t.Elem(), outer)
	case *types.Array:
		f.addType(path+"[]", t.Elem(), outer)
	case *types.Map:
		f.addType(path+".*", t.Elem(), outer)
	case *types.Struct:
		for i := range t.NumFields() {
			field := t.Field(i)
			name, options, _ := strings.Cut(reflect.StructTag(t.Tag(i)).Get("json"), ",")
			switch at := path + "." + cmp.Or(name, field.Name()); {
			case field.Embedded() && name == "":
				f.addType(path, field.Type(), outer)
			case field.Exported() && name != "-":
				f.addType(at, field.Type(), outer)
				if strings.Contains(options, "string") {
					f[at] = "string"
				}
				if !strings.Contains(options, "omit") {
					f[at+" (always present)"] = ""
				}
			}
		}
	default:
		f[path] = "any"
	}
}

// addDocument records the fields of a decoded response. Optional fields and the contents of nested arrays depend on
// timing, so they are left to compareJSONTypes.
func (f facts) addDocument(path string, document any, optional map[string]bool) {
	switch v := document.(type) {
	case []any:
		for _, element := range v {
			f.addDocument(path+"[]", element, optional)
		}
	case map[string]any:
		for name, value := range v {
			if optional[name] {
				continue
			}
			f[path+"."+name] = ""
			if object, ok := value.(map[string]any); ok {
				f.addDocument(path+"."+name, object, optional)
			}
		}
	}
}
