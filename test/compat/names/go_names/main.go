// Command gonames prints the exported names of the Go module in the given folder, each with its type.
// No line depends on the module's path, or on the name of a parameter.
package main

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// module loads its own packages from their sources, and the standard library as the compiler does.
type module struct {
	folder, path string
	files        *token.FileSet
	standard     types.Importer
	loaded       map[string]*types.Package
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// Import implements [types.Importer].
func (m *module) Import(path string) (*types.Package, error) {
	inner, isOwn := strings.CutPrefix(path+"/", m.path+"/")
	if !isOwn {
		return m.standard.Import(path)
	}
	if m.loaded[path] == nil {
		folder := filepath.Join(m.folder, inner)
		var files []*ast.File
		for _, name := range must(build.ImportDir(folder, 0)).GoFiles {
			files = append(files, must(parser.ParseFile(m.files, filepath.Join(folder, name), nil, 0)))
		}
		config := types.Config{Importer: m, IgnoreFuncBodies: true}
		m.loaded[path] = must(config.Check(path, m.files, files, nil))
	}
	return m.loaded[path], nil
}

// parameterName matches the name before the type of a parameter or result.
var parameterName = regexp.MustCompile(`(\(|, )(\w+) `)

// singleResult matches the parentheses that a lone result has only if it is named.
var singleResult = regexp.MustCompile(`\) \(([^(),]+)\)`)

func describe(of types.Type) string {
	text := types.TypeString(of, (*types.Package).Name)
	text = parameterName.ReplaceAllStringFunc(text, func(match string) string {
		parts := parameterName.FindStringSubmatch(match)
		if token.IsKeyword(parts[2]) {
			return match
		}
		return parts[1]
	})
	return singleResult.ReplaceAllString(text, ") $1")
}

// printFields includes the fields that an embedded struct promotes.
func printFields(name string, of types.Type) {
	if pointer, ok := of.(*types.Pointer); ok {
		of = pointer.Elem()
	}
	fields, ok := of.Underlying().(*types.Struct)
	if !ok {
		return
	}
	for field := range fields.Fields() {
		if field.Exported() {
			fmt.Printf("field %s.%s %s\n", name, field.Name(), describe(field.Type()))
		}
		if field.Embedded() {
			printFields(name, field.Type())
		}
	}
}

// receivers returns a type and the pointer to it, by their names.
func receivers(name string, of types.Type) map[string]types.Type {
	return map[string]types.Type{name: of, "(*" + name + ")": types.NewPointer(of)}
}

func printType(name string, of types.Type) {
	switch underlying := of.Underlying().(type) {
	case *types.Struct:
		fmt.Printf("type %s struct\n", name)
	case *types.Interface:
		fmt.Printf("type %s interface\n", name)
	default:
		// The parameter of an option is private, and may change.
		if text := describe(underlying); regexp.MustCompile(`\.[a-z]`).MatchString(text) {
			fmt.Printf("type %s\n", name)
		} else {
			fmt.Printf("type %s %s\n", name, text)
		}
	}
	printFields(name, of)
	for receiver, set := range receivers(name, of) {
		for method := range types.NewMethodSet(set).Methods() {
			if method.Obj().Exported() {
				fmt.Printf("method %s.%s %s\n", receiver, method.Obj().Name(), describe(method.Type()))
			}
		}
	}
}

// printInterfaces covers the private methods through which a value can serve as an option.
func printInterfaces(name string, object types.Object) {
	scope := object.Pkg().Scope()
	for _, own := range scope.Names() {
		other := scope.Lookup(own)
		_, isType := other.(*types.TypeName)
		wanted, isInterface := other.Type().Underlying().(*types.Interface)
		if !isType || !isInterface || !other.Exported() || other == object {
			continue
		}
		for receiver, value := range receivers(name, object.Type()) {
			if types.Implements(value, wanted) {
				fmt.Printf("%s implements %s\n", receiver, own)
			}
		}
	}
}

func printPackage(pkg *types.Package) {
	for _, own := range pkg.Scope().Names() {
		object, name := pkg.Scope().Lookup(own), pkg.Name()+"."+own
		if !object.Exported() {
			continue
		}
		switch object.(type) {
		case *types.TypeName:
			printType(name, object.Type())
			printInterfaces(name, object)
		case *types.Const:
			fmt.Printf("const %s %s\n", name, describe(object.Type()))
		case *types.Var:
			fmt.Printf("var %s %s\n", name, describe(object.Type()))
		default:
			fmt.Printf("func %s %s\n", name, describe(object.Type()))
		}
	}
}

func main() {
	folder := os.Args[1]
	path := regexp.MustCompile(`(?m)^module (\S+)`).FindSubmatch(must(os.ReadFile(filepath.Join(folder, "go.mod"))))[1]
	m := &module{folder, string(path), token.NewFileSet(), importer.Default(), map[string]*types.Package{}}
	err := fs.WalkDir(os.DirFS(folder), ".", func(inner string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() {
			return err
		}
		if entry.Name() == "internal" || entry.Name() == "testdata" {
			return fs.SkipDir
		}
		printPackage(must(m.Import(strings.TrimSuffix(m.path+"/"+inner, "/."))))
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
}
