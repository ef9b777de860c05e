package punctual

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"sort"
	"strings"
	"testing"
)

// exportedAPI returns the members of each exported name in the library at this path.
func exportedAPI(root string) map[string][]string {
	found := map[string][]string{}
	for _, folder := range []string{".", "api"} {
		isSource := func(file fs.FileInfo) bool { return !strings.HasSuffix(file.Name(), "_test.go") }
		for name, parsed := range must(parser.ParseDir(token.NewFileSet(), filepath.Join(root, folder), isSource, 0)) {
			add := func(owner, member string) {
				if ast.IsExported(owner) {
					found[name+"."+owner] = append(found[name+"."+owner], member)
				}
			}
			ast.Inspect(parsed, func(node ast.Node) bool { return describe(node, add) })
		}
	}
	return found
}

func describe(node ast.Node, add func(owner, member string)) (descends bool) {
	switch node := node.(type) {
	case *ast.FuncDecl:
		signature := typesOf(node.Type.TypeParams, "[]") + typesOf(node.Type.Params, "()") + typesOf(node.Type.Results, "()")
		if node.Recv == nil {
			add(node.Name.Name, "func"+signature)
		} else if receiver := types.ExprString(node.Recv.List[0].Type); node.Name.IsExported() {
			owner, _, _ := strings.Cut(strings.TrimPrefix(receiver, "*"), "[")
			add(owner, receiver+"."+node.Name.Name+signature)
		}
	case *ast.ValueSpec:
		for i, name := range node.Names {
			if name.IsExported() && node.Type != nil {
				add(types.ExprString(node.Type), name.Name+"="+types.ExprString(node.Values[i]))
			} else {
				add(name.Name, "value")
			}
		}
	case *ast.TypeSpec:
		fields, isStruct := node.Type.(*ast.StructType)
		if !isStruct {
			add(node.Name.Name, "type "+types.ExprString(node.Type))
			return false
		}
		add(node.Name.Name, "struct"+typesOf(node.TypeParams, "[]"))
		for _, field := range fields.Fields.List {
			kind := types.ExprString(field.Type)
			if field.Names == nil {
				add(node.Name.Name, kind)
			}
			for _, name := range filter(field.Names, (*ast.Ident).IsExported) {
				add(node.Name.Name, name.Name+" "+kind)
			}
		}
	default:
		return true
	}
	return false
}

func typesOf(fields *ast.FieldList, brackets string) string {
	if fields == nil {
		return ""
	}
	var all []string
	for _, field := range fields.List {
		for i := 0; i < greatest(len(field.Names), 1); i++ {
			all = append(all, types.ExprString(field.Type))
		}
	}
	return brackets[:1] + strings.Join(all, ",") + brackets[1:]
}

// To record a release: PUNCTUAL_RECORD=VERSION PUNCTUAL_RECORD_FROM=ITS_CLIENTS_GO go test -run Released
func TestTheAPIOfEachReleasedVersionStays(t *testing.T) {
	if version := os.Getenv("PUNCTUAL_RECORD"); version != "" {
		released, text := exportedAPI(os.Getenv("PUNCTUAL_RECORD_FROM")), ""
		for _, name := range sortedKeys(released) {
			sort.Strings(released[name])
			text += name + "\t" + strings.Join(released[name], "\t") + "\n"
		}
		equal(t, os.WriteFile("testdata/api-"+version+".tsv", []byte(text), 0o644), nil)
	}
	current, records := exportedAPI("."), must(filepath.Glob("testdata/api-*.tsv"))
	equal(t, len(records) > 0, true)
	for _, record := range records {
		for _, line := range strings.Split(strings.TrimSpace(string(must(os.ReadFile(record)))), "\n") {
			cells := strings.Split(strings.TrimSpace(line), "\t")
			for _, member := range cells[1:] {
				if filter(current[cells[0]], func(one string) bool { return one == member }) == nil {
					t.Errorf("%s has lost or changed %q of %s", cells[0], member, record)
				}
			}
		}
	}
}
