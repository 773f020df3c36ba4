package decide

import (
	"fmt"
	"regexp"
	"regexp/syntax"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

const (
	maxPatternBytes = 2 << 10
	// maxPatternSize limits the total size of a schema's patterns. A character counts as 1, and
	// a{100} as 100.
	maxPatternSize = 10_000
)

// pattern is a regular expression in a schema. Matching takes time proportional to the size of the
// pattern and the length of the input.
type pattern struct {
	*regexp.Regexp
	size int
}

// patterns caches the compiled regular expressions of one schema by their source.
type patterns struct {
	work     *rules.Work
	compiled map[string]*pattern
	size     int
}

func (p *patterns) compile(text string) (jsonschema.Regexp, error) {
	if known := p.compiled[text]; known != nil {
		return known, nil
	}
	if len(text) > maxPatternBytes {
		return nil, fmt.Errorf("a pattern of %d bytes is over the limit of %d", len(text), maxPatternBytes)
	}
	parsed, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return nil, err
	}
	size := sizeOf(parsed)
	p.size += size
	if p.size > maxPatternSize {
		return nil, fmt.Errorf("the patterns of a schema have a size of %d together, over the limit of %d", p.size, maxPatternSize)
	}
	if !p.work.Spend(100 * size) {
		return nil, p.work.Err()
	}
	expression, err := regexp.Compile(text)
	if err != nil {
		return nil, err
	}
	p.compiled[text] = &pattern{expression, size}
	return p.compiled[text], nil
}

// sizeOf estimates how many instructions an expression compiles to.
func sizeOf(expression *syntax.Regexp) int {
	size := 1 + len(expression.Rune)
	if expression.Op == syntax.OpCharClass {
		size = 1 + len(expression.Rune)/16 // one instruction that searches the ranges
	}
	for _, sub := range expression.Sub {
		size += sizeOf(sub)
	}
	if expression.Op == syntax.OpRepeat {
		size *= max(expression.Min+1, expression.Max)
	}
	return size
}
