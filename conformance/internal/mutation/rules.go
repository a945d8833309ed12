package mutation

import (
	"fmt"
	"go/ast"
	"go/token"
	"slices"
)

// deadCodePrefix disables a statement in such a way that its variables still count as used.
const deadCodePrefix = "if false { "

// Each operator, and each name, is replaced by the others of its group.
var (
	operatorGroups = [][]token.Token{
		{token.EQL, token.NEQ, token.LSS, token.LEQ, token.GTR, token.GEQ},
		{token.ADD, token.SUB},
		{token.LAND, token.LOR},
	}
	nameGroups = [][]string{
		{"min", "max"},
		{"Before", "After", "Equal"},
		{"ErrHeld", "ErrLost", "ErrUnavailable"},
		{"ErrConflict", "ErrUnsafe"},
		{"Key", "Owner", "Ticket"},
		{"Token", "First"},
	}
)

// Each value is replaced by each of zeroValues, and changed by each of changedValues. The compiler
// rejects those that don't fit its type.
var (
	zeroValues    = []string{`0`, `""`, `nil`, `true`, `false`, `time.Time{}`, `context.Background()`}
	changedValues = []string{
		`(%s + 1)`, `(%s - 1)`, `(%s * 2)`, `(%s / 2)`, `(%s + "x")`, `(!(%s))`,
		`%s.Add(time.Second)`, `%s.Add(-time.Second)`, `%s.Truncate(time.Second)`,
	}
)

// edits returns all changes of one node.
func (f *File) edits(n ast.Node, parents []ast.Node) (all []edit) {
	if len(parents) == 0 {
		return nil
	}
	replace := func(node ast.Node, text string) {
		if text != f.text(node) {
			all = append(all, edit{node, text})
		}
	}
	parent := parents[len(parents)-1]
	if isRemovable(n, parent) {
		replace(n, deadCodePrefix+f.text(n)+" }")
	}
	if isValue(n, parent) {
		for _, zero := range zeroValues {
			replace(n, zero)
		}
		if _, isLiteral := n.(*ast.FuncLit); !isLiteral && !slices.Contains(zeroValues[2:], f.text(n)) {
			for _, format := range changedValues {
				replace(n, fmt.Sprintf(format, f.text(n)))
			}
		}
	}
	switch n := n.(type) {
	case *ast.BinaryExpr:
		for _, op := range groupOf(operatorGroups, n.Op) {
			replace(n, fmt.Sprintf("%s %s %s", f.text(n.X), op, f.text(n.Y)))
		}
	case *ast.IncDecStmt:
		replace(n, f.text(n.X)+"--")
		replace(n, f.text(n.X)+"++")
	case *ast.Ident:
		for _, name := range groupOf(nameGroups, n.Name) {
			replace(n, name)
		}
	case *ast.CallExpr: // replace the call by an argument: max(a, b) by a, or an error by its cause
		for _, arg := range n.Args {
			if _, isLiteral := arg.(*ast.FuncLit); !isLiteral {
				replace(n, f.text(arg))
			}
		}
	}
	return all
}

func groupOf[T comparable](groups [][]T, member T) []T {
	for _, group := range groups {
		if slices.Contains(group, member) {
			return group
		}
	}
	return nil
}

// isRemovable reports whether n is a simple statement in a list of statements.
func isRemovable(n, parent ast.Node) bool {
	switch parent.(type) {
	case *ast.BlockStmt, *ast.CaseClause:
	default:
		return false
	}
	switch n.(type) {
	case *ast.AssignStmt, *ast.IncDecStmt, *ast.ExprStmt, *ast.DeferStmt, *ast.ReturnStmt:
		return true
	}
	return false
}

// isValue reports whether n is an expression whose value its parent reads.
func isValue(n, parent ast.Node) bool {
	e, ok := n.(ast.Expr)
	if !ok {
		return false
	}
	switch p := parent.(type) {
	case *ast.AssignStmt:
		return slices.Contains(p.Rhs, e)
	case *ast.CallExpr:
		return slices.Contains(p.Args, e)
	case *ast.KeyValueExpr:
		return e == p.Value
	case *ast.IndexExpr:
		return e == p.Index
	case *ast.SelectorExpr:
		_, isCall := e.(*ast.CallExpr)
		return isCall
	case *ast.BinaryExpr, *ast.UnaryExpr, *ast.IfStmt, *ast.ReturnStmt, *ast.SwitchStmt, *ast.CaseClause:
		return true
	}
	return false
}
