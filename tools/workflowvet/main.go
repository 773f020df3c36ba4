// Command workflowvet reports code that a workflow cannot replay, unless its line has the comment
// "//workflowvet:ignore". Run it with go vet -vettool="$(command -v workflowvet)" ./...
package main

import (
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/unitchecker"
	"golang.org/x/tools/go/types/typeutil"
)

const holdfast = "github.com/holdfast-registry/holdfast/"

var (
	durableCall = regexp.MustCompile(holdfast + `work(/worksql|\.Future.*)?\.(Do|DoPgx|Go|Map|Timer|OnSignal|Question|QuestionWith|Spawn|Await|AwaitChild|AwaitChildren|All|Select|WithTimeout)$`)
	startsStep  = regexp.MustCompile(holdfast + `work(/worksql)?\.(Do|DoPgx|Question)$`)
	logging     = regexp.MustCompile(`^(\(\*)?log(/slog)?\.`)
	mapIterator = regexp.MustCompile(`^maps\.(All|Keys|Values)$`)
	remedies    = map[*regexp.Regexp]string{
		regexp.MustCompile(`^time\.(Now|Since|Until)$`):                               "use Run.Now",
		regexp.MustCompile(`^time\.(Sleep|After|AfterFunc|Tick|NewTimer|NewTicker)$`): "use work.Timer",
		regexp.MustCompile(`^context\.With(Timeout|Deadline)`):                        "use work.WithTimeout",
		regexp.MustCompile(`^context\.AfterFunc|(sync\.Wait|errgroup\.)Group\).*Go$`): "use work.Go or work.Map",
		regexp.MustCompile(`^(math|crypto)/rand(/v2)?\.([^N]|N$|Norm)`):               "get random numbers in a step",
		regexp.MustCompile(`(^|/)uuid(/v\d)?\.New(String|Random|UUID|V[1467])?$`):     "create the ID in a step",
		regexp.MustCompile(holdfast + `client\.Lock$`):                                "take the lock inside a step, or give the job a serial key",
	}
)

func main() {
	unitchecker.Main(&analysis.Analyzer{Name: "workflow", Doc: "report code that a workflow cannot replay", Run: run, FactTypes: []analysis.Fact{new(summary)}})
}

// summary tells other packages what a function does outside its steps.
type summary struct {
	FirstProblem string
	MakesCalls   bool
	Uses         []bool // by parameter
}

func (*summary) AFact() {}

type checker struct {
	*analysis.Pass
	// code has the declaration of each function, and the functions that are assigned to each variable or field.
	code      map[types.Object][]ast.Node
	stored    map[ast.Node]bool // functions that run where their variable is used
	ignored   map[string]bool   // by line
	uses      map[*types.Var]bool
	workflows []ast.Node
}

func run(pass *analysis.Pass) (any, error) {
	if !isApplication(pass) {
		return nil, nil
	}
	c := &checker{Pass: pass, code: map[types.Object][]ast.Node{}, stored: map[ast.Node]bool{}, ignored: map[string]bool{}, uses: map[*types.Var]bool{}}
	for _, file := range pass.Files {
		ast.Inspect(file, c.index)
		for _, group := range file.Comments {
			if strings.HasPrefix(group.List[0].Text, "//workflowvet:ignore") {
				c.ignored[c.line(group)] = true
			}
		}
	}
	for object, code := range c.code {
		if f, ok := object.(*types.Func); ok && f.Exported() {
			pass.ExportObjectFact(f, c.summarize(f, c.reachable(code...)))
		}
	}
	for _, n := range c.reachable(c.workflows...) {
		if problem := c.problem(n); problem != "" {
			pass.Reportf(n.Pos(), "workflow code uses %s", problem)
		}
	}
	return nil, nil
}

// isApplication excludes libraries, such as loggers, whose clocks and goroutines do not affect their callers.
func isApplication(pass *analysis.Pass) bool {
	if path, ours := strings.CutPrefix(pass.Pkg.Path(), holdfast); ours {
		return strings.HasPrefix(path, "examples")
	}
	isLocal := pass.Module != nil && pass.Module.Path != "" && pass.Module.Version == ""
	return isLocal || slices.ContainsFunc(pass.Pkg.Imports(), func(p *types.Package) bool { return p.Path() == holdfast+"work" })
}

func (c *checker) index(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.FuncDecl:
		c.code[c.object(n.Name)] = []ast.Node{n}
	case *ast.AssignStmt:
		for i, value := range n.Rhs {
			c.assign(n.Lhs[i], value)
		}
	case *ast.ValueSpec:
		for i, value := range n.Values {
			c.assign(n.Names[i], value)
		}
	case *ast.KeyValueExpr:
		c.assign(n.Key, n.Value)
	case *ast.CompositeLit:
		for _, element := range n.Elts {
			c.assign(nil, element)
		}
	case *ast.CallExpr:
		if fullName(c.object(n)) == holdfast+"work.HandleWorkflow" && len(n.Args) > 2 {
			c.workflows = append(c.workflows, n.Args[2])
		}
	}
	return true
}

func (c *checker) assign(target, value ast.Expr) {
	if hasType[*types.Signature](c, value) {
		c.stored[target], c.stored[value] = true, true
		if variable := c.object(target); variable != nil && hasType[*types.Signature](c, target) {
			c.code[variable] = append(c.code[variable], value)
		}
	}
}

// reachable returns the nodes of this package that can run as part of roots, outside steps.
func (c *checker) reachable(roots ...ast.Node) (nodes []ast.Node) {
	skip := make(map[ast.Node]bool)
	for queue := slices.Clone(roots); len(queue) > 0; queue = queue[1:] {
		ast.Inspect(queue[0], func(n ast.Node) bool {
			if n == nil || skip[n] || c.stored[n] && n != queue[0] {
				return false
			}
			skip[n] = true
			if call, ok := n.(*ast.CallExpr); ok {
				for i, argument := range call.Args {
					isStep := hasType[*types.Signature](c, argument) && !c.runsArgument(c.object(call), i)
					skip[argument] = isStep || logging.MatchString(fullName(c.object(call)))
				}
			}
			if !c.ignored[c.line(n)] {
				nodes = append(nodes, n)
				queue = append(queue, c.code[c.object(n)]...)
			}
			return true
		})
	}
	return nodes
}

// runsArgument is false for work.Do, and for the application's own wrappers of it.
func (c *checker) runsArgument(callee types.Object, i int) bool {
	if uses := c.imported(callee).Uses; len(uses) > 0 {
		return uses[min(i, len(uses)-1)]
	}
	if c.code[callee] == nil {
		return !startsStep.MatchString(fullName(callee)) && callee != types.Universe.Lookup("append")
	}
	parameters := callee.Type().Underlying().(*types.Signature).Params()
	parameter := parameters.At(min(i, parameters.Len()-1))
	isUse := func(n ast.Node) bool { return c.object(n) == parameter && n.Pos() != parameter.Pos() }
	if _, known := c.uses[parameter]; !known {
		c.uses[parameter] = false // ends a recursion
		c.uses[parameter] = slices.ContainsFunc(c.reachable(c.code[callee]...), isUse)
	}
	return c.uses[parameter]
}

func (c *checker) summarize(f *types.Func, nodes []ast.Node) *summary {
	s := &summary{MakesCalls: slices.ContainsFunc(nodes, c.isDurableCall)}
	if i := slices.IndexFunc(nodes, func(n ast.Node) bool { return c.problem(n) != "" }); i >= 0 {
		s.FirstProblem = fmt.Sprintf("%s.%s, which at %s uses %s", f.Pkg().Name(), f.Name(), c.line(nodes[i]), c.problem(nodes[i]))
	}
	for i := range f.Signature().Params().Len() {
		s.Uses = append(s.Uses, c.runsArgument(f, i))
	}
	return s
}

// problem returns what a replay cannot repeat about a node, with the remedy, or "".
func (c *checker) problem(n ast.Node) string {
	switch n := n.(type) {
	case *ast.GoStmt:
		return "a go statement: use work.Go or work.Map"
	case *ast.SelectStmt:
		return "a select statement: use work.Select"
	case *ast.UnaryExpr:
		if n.Op == token.ARROW {
			return "a channel receive: await a future"
		}
	case *ast.CallExpr:
		if fullName(c.object(n)) == holdfast+"work.Map" && slices.ContainsFunc(n.Args, c.hasMapOrder) {
			return "the order of a map for its items: pass slices.Sorted(maps.Keys(m))"
		}
	case *ast.RangeStmt:
		if hasType[*types.Chan](c, n.X) {
			return "a range over a channel: await futures"
		}
		if c.hasMapOrder(n.X) && slices.ContainsFunc(c.reachable(n.Body), c.isDurableCall) {
			return "the order of a map for its calls: range over slices.Sorted(maps.Keys(m))"
		}
	case *ast.Ident:
		for pattern, remedy := range remedies {
			if name := fullName(c.object(n)); pattern.MatchString(name) {
				return name + ": " + remedy
			}
		}
		return c.imported(c.object(n)).FirstProblem
	}
	return ""
}

func (c *checker) hasMapOrder(e ast.Expr) bool {
	if call, ok := e.(*ast.CallExpr); ok && fullName(c.object(call)) == "slices.Collect" {
		e = call.Args[0]
	}
	return hasType[*types.Map](c, e) || mapIterator.MatchString(fullName(c.object(e)))
}

func (c *checker) isDurableCall(n ast.Node) bool {
	return durableCall.MatchString(fullName(c.object(n))) || c.imported(c.object(n)).MakesCalls
}

func (c *checker) imported(object types.Object) (s summary) {
	if object != nil && object.Pkg() != c.Pkg {
		c.ImportObjectFact(object, &s)
	}
	return s
}

// object returns what a node names or calls, or nil.
func (c *checker) object(n ast.Node) (object types.Object) {
	switch n := n.(type) {
	case *ast.Ident:
		object = c.TypesInfo.ObjectOf(n)
	case *ast.SelectorExpr:
		object = c.TypesInfo.ObjectOf(n.Sel)
	case *ast.CallExpr:
		object = typeutil.Callee(c.TypesInfo, n)
	}
	if f, ok := object.(*types.Func); ok {
		return f.Origin()
	}
	return object
}

func (c *checker) line(n ast.Node) string {
	position := c.Fset.Position(n.Pos())
	return fmt.Sprint(filepath.Base(position.Filename), ":", position.Line)
}

func fullName(object types.Object) string {
	if f, ok := object.(*types.Func); ok {
		return f.FullName()
	}
	return ""
}

func hasType[T types.Type](c *checker, e ast.Expr) (ok bool) {
	if t := c.TypesInfo.TypeOf(e); t != nil {
		_, ok = t.Underlying().(T)
	}
	return ok
}
