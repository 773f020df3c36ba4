package decide

import (
	"errors"
	"fmt"
	"sync"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"golang.org/x/text/language"
	"golang.org/x/text/message"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The library's compile time is quadratic in the number of a schema's parts: its objects, arrays
// and booleans. These limits keep it far below 100 ms.
const (
	maxSchemaBytes = 64 << 10
	maxSchemaParts = 1_000
)

// Cache limits. A typical application has a few schemas. One that uses a new schema for every
// process pays for compilation each time.
const (
	maxCachedSchemas     = 1024
	maxCachedSchemaBytes = 64 << 20
)

// schemaCache compiles payload schemas and caches them by their text.
type schemaCache struct {
	mu       sync.RWMutex
	compiled map[string]compiledSchema
	// bytes estimates their memory use.
	bytes int
	// validating holds a token for each large payload that is being validated.
	validating chan struct{}
}

// A payload is decoded to be validated, and can then take fifty times its size. So only
// maxValidating payloads of more than largePayload bytes are validated at a time.
const (
	maxValidating = 2
	largePayload  = 16 << 10
)

type compiledSchema struct {
	*jsonschema.Schema
	bytes int
}

func newSchemaCache() *schemaCache {
	return &schemaCache{compiled: make(map[string]compiledSchema), validating: make(chan struct{}, maxValidating)}
}

func acceptsAll(schema registry.JSON) bool { return len(schema) == 0 || string(schema) == "{}" }

// noReferences rejects references to other documents, which could change after the schema was
// registered.
type noReferences struct{}

func (noReferences) Load(url string) (any, error) {
	return nil, fmt.Errorf("reference to %q: only references inside the schema are allowed", url)
}

// get returns nil for a schema that accepts everything.
func (c *schemaCache) get(schema registry.JSON, work *rules.Work) (*jsonschema.Schema, error) {
	if acceptsAll(schema) {
		return nil, nil
	}
	c.mu.RLock()
	compiled := c.compiled[string(schema)]
	c.mu.RUnlock()
	if compiled.Schema != nil {
		return compiled.Schema, nil
	}
	compiled, err := compile(schema, work)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.compiled) >= maxCachedSchemas || c.bytes+compiled.bytes > maxCachedSchemaBytes {
		clear(c.compiled)
		c.bytes = 0
	}
	if c.compiled[string(schema)].Schema == nil {
		c.bytes += compiled.bytes
	}
	c.compiled[string(schema)] = compiled
	return compiled.Schema, nil
}

func compile(schema registry.JSON, work *rules.Work) (compiledSchema, error) {
	var none compiledSchema
	if len(schema) > maxSchemaBytes {
		return none, overLimit("bytes", maxSchemaBytes, len(schema))
	}
	document, err := jsontext.Decode(schema, registry.MaxJSONDepth)
	if err != nil {
		return none, err
	}
	parts, steps := measure(document, 0)
	if parts > maxSchemaParts {
		return none, overLimit("parts", maxSchemaParts, parts)
	}
	if !work.Spend(steps) {
		return none, work.Err()
	}
	compiler := jsonschema.NewCompiler()
	compiler.DefaultDraft(jsonschema.Draft2020)
	compiler.UseLoader(noReferences{})
	patterns := patterns{work: work, compiled: make(map[string]*pattern)}
	compiler.UseRegexpEngine(patterns.compile)
	compiler.RegisterVocabulary(&jsonschema.Vocabulary{URL: "holdfast:///values", Compile: compileObject})
	compiler.AssertVocabs()
	const location = "holdfast:///payload_schema"
	if err := compiler.AddResource(location, document); err != nil {
		return none, err
	}
	root, err := compiler.Compile(location)
	return compiledSchema{root, 2*len(schema) + 1000*parts + 100*patterns.size}, errors.Join(work.Err(), err)
}

func overLimit(what string, limit, value int) error {
	l, v := uint64(limit), uint64(value)
	return registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: "payload_schema", Limit: &l, Value: &v},
		"a payload schema with %d %s is over the limit of %d: make it smaller, or accept more and check the rest yourself", value, what, limit)
}

// measure returns how many parts a schema has, and how many steps of rules.Work their
// compilation counts. A deeper part counts more, because the library names it by its path.
func measure(value any, depth int) (parts, steps int) {
	add := func(inner any) {
		p, s := measure(inner, depth+1)
		parts, steps = parts+p, steps+s
	}
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			add(element)
		}
	case map[string]any:
		for _, member := range value {
			add(member)
		}
	case bool:
	default:
		return 0, 0
	}
	return parts + 1, steps + 1000 + 30*depth
}

// dialect is the only one that is accepted. Spec A11.
const dialect = "https://json-schema.org/draft/2020-12/schema"

// compileObject is called for each schema object. It rejects keywords that the validator does not
// support, and prepares the const and enum comparisons.
func compileObject(_ *jsonschema.CompilerContext, object map[string]any) (jsonschema.SchemaExt, error) {
	if named, ok := object["$schema"]; ok && named != dialect && named != dialect+"#" {
		return nil, fmt.Errorf("$schema is %v, not %s", named, dialect)
	}
	for _, word := range []string{"$dynamicRef", "$recursiveRef", "dependencies"} {
		if _, ok := object[word]; ok {
			return nil, fmt.Errorf("%s is not supported: use $ref, dependentRequired or dependentSchemas", word)
		}
	}
	var c validation
	allowed := &allowedValues{enum: make(map[string]struct{})}
	key, _ := c.key(nil, object["const"])
	allowed.constant = string(key)
	values, _ := object["enum"].([]any)
	for _, value := range values {
		key, _ = c.key(nil, value)
		allowed.enum[string(key)] = struct{}{}
	}
	return allowed, nil
}

// check returns an error if a payload does not match a schema.
func (c *schemaCache) check(schema, payload registry.JSON, work *rules.Work) error {
	compiled, err := c.get(schema, work)
	if err != nil || compiled == nil {
		return err
	}
	if len(payload) > largePayload {
		c.validating <- struct{}{}
		defer func() { <-c.validating }()
	}
	value, err := jsontext.Decode(payload, registry.MaxJSONDepth)
	if err != nil {
		return err
	}
	return checkValue(compiled, value, work)
}

var printer = message.NewPrinter(language.English)
