package main

import (
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/ext/typeexpr"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
	ctyjson "github.com/zclconf/go-cty/cty/json"
)

// defaultSuffix marks the fact that holds an input's default. An input without that fact is required.
const defaultSuffix = " (default)"

// addTerraform records the inputs and outputs of the modules in a source tree.
func (f facts) addTerraform(tree fs.FS) error {
	names, err := fs.Glob(tree, "terraform/*/*.tf")
	if err != nil {
		return err
	}
	for _, name := range names {
		text, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		file, diags := hclsyntax.ParseConfig(text, name, hcl.InitialPos)
		if diags.HasErrors() {
			return diags
		}
		module := path.Dir(name)
		f[module+" var"] = ""
		for _, block := range file.Body.(*hclsyntax.Body).Blocks {
			switch block.Type {
			case "output":
				f[module+" output "+block.Labels[0]] = ""
			case "variable":
				if err := f.addVariableBlock(module+" var."+block.Labels[0], block.Body.Attributes); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func (f facts) addVariableBlock(name string, attributes hclsyntax.Attributes) error {
	f[name] = "any"
	if a := attributes["type"]; a != nil {
		t, defaults, diags := typeexpr.TypeConstraintWithDefaults(a.Expr)
		if diags.HasErrors() {
			return diags
		}
		f.addInput(name, t, defaults)
	}
	if a := attributes["default"]; a != nil {
		value, diags := a.Expr.Value(nil)
		if diags.HasErrors() {
			return diags
		}
		f[name+defaultSuffix] = literal(value)
	}
	return nil
}

// addInput records an object attribute by attribute, so that it may gain optional ones.
func (f facts) addInput(name string, t cty.Type, defaults *typeexpr.Defaults) {
	if !t.IsObjectType() {
		f[name] = typeexpr.TypeString(t)
		return
	}
	f[name] = "object"
	if defaults == nil {
		defaults = &typeexpr.Defaults{}
	}
	for attribute, inner := range t.AttributeTypes() {
		f.addInput(name+"."+attribute, inner, defaults.Children[attribute])
		if t.AttributeOptional(attribute) {
			f[name+"."+attribute+defaultSuffix] = literal(defaults.DefaultValues[attribute])
		}
	}
}

func literal(v cty.Value) string {
	if v.IsNull() {
		return "null"
	}
	text, err := ctyjson.Marshal(v, v.Type())
	if err != nil {
		return v.GoString()
	}
	return string(text)
}

// compareTerraform also rejects a new required input of a released module or object.
func compareTerraform(old, cur facts) result {
	r := compare("Terraform", old, cur)
	for _, name := range slices.Sorted(maps.Keys(cur)) {
		_, released := old[name]
		_, parentReleased := old[strings.TrimSuffix(name, path.Ext(name))]
		_, optional := cur[name+defaultSuffix]
		if !released && parentReleased && !optional && !strings.HasSuffix(name, defaultSuffix) {
			r.breaks = append(r.breaks, name+": added without a default")
		}
	}
	return r
}
