package main

import (
	"context"
	"fmt"
	"go/types"
	"strings"

	"golang.org/x/tools/go/packages"
)

// loadPackages type-checks the module in dir from source, because export data omits unexported types.
func loadPackages(ctx context.Context, dir string) ([]*types.Package, error) {
	mode := packages.NeedName | packages.NeedTypes | packages.NeedSyntax | packages.NeedImports
	loaded, err := packages.Load(&packages.Config{Context: ctx, Dir: dir, Mode: mode}, "./...")
	if err != nil {
		return nil, err
	}
	var all []*types.Package
	for _, p := range loaded {
		if len(p.Errors) > 0 {
			return nil, fmt.Errorf("cannot load %s: %w", p.PkgPath, p.Errors[0])
		}
		all = append(all, p.Types)
	}
	return all, nil
}

func importable(p *types.Package) bool {
	return p.Name() != "main" && !strings.Contains(p.Path()+"/", "/internal/")
}

// declaredTypes lists the package-level types, aliases included.
func declaredTypes(all []*types.Package) (names []*types.TypeName) {
	for _, p := range all {
		for _, name := range p.Scope().Names() {
			if t, ok := p.Scope().Lookup(name).(*types.TypeName); ok {
				names = append(names, t)
			}
		}
	}
	return names
}
