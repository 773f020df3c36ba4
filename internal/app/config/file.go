package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/holdfast-registry/holdfast/internal/core/userinput"
)

// maxConfigBytes limits the size of a configuration file.
const maxConfigBytes = 1 << 20

// configFile is a YAML configuration file: a single mapping from setting names to values.
type configFile struct {
	name   string
	flags  *pflag.FlagSet
	values []fileValue
}

type fileValue struct {
	key, text string
	line      int
}

// errorf returns an error that starts with the file, and with the line and the key if they are known.
func (c *configFile) errorf(line int, key, format string, args ...any) error {
	where := c.name
	if line > 0 {
		where += ":" + strconv.Itoa(line)
	}
	if key != "" {
		where += ": key " + key
	}
	return Invalid(key, "%s: %s", where, fmt.Sprintf(format, args...))
}

// parse returns the top-level node of the file that a flag names. expected describes its content.
func (c *configFile) parse(flag, expected string) (*yaml.Node, error) {
	content, err := userinput.ReadFile(c.name, maxConfigBytes)
	if system := new(fs.PathError); errors.As(err, &system) {
		return nil, transient(flag, "%s: %v", flag, err)
	} else if err != nil {
		return nil, Invalid("", "%v", err)
	}
	if err := userinput.CheckUTF8(content); err != nil {
		return nil, c.errorf(0, "", "%v", err)
	}
	decoder := yaml.NewDecoder(bytes.NewReader(content))
	var document yaml.Node
	switch err := decoder.Decode(&document); {
	case errors.Is(err, io.EOF):
		return nil, c.errorf(0, "", "file is empty, or has only comments; %s", expected)
	case err != nil:
		return nil, c.syntaxError(content, err)
	}
	var second yaml.Node
	switch err := decoder.Decode(&second); {
	case err == nil:
		return nil, c.errorf(second.Line, "", "file contains more than one YAML document")
	case !errors.Is(err, io.EOF):
		return nil, c.syntaxError(content, err)
	}
	return document.Content[0], nil
}

func (c *configFile) read() error {
	root, err := c.parse("--config", c.allowedKeys())
	if err != nil {
		return err
	}
	if root.Kind != yaml.MappingNode {
		return c.errorf(root.Line, "", "the top level must be a mapping, such as `id: n1`; %s", c.allowedKeys())
	}
	for i := 0; i+1 < len(root.Content); i += 2 {
		if err := c.readEntry(root.Content[i], root.Content[i+1]); err != nil {
			return err
		}
	}
	return nil
}

// yamlLine extracts the line number from an error of the parser.
var yamlLine = regexp.MustCompile(`^yaml: line (\d+): `)

// yamlMistakes lists common mistakes that the parser reports on another line, or on none, and in
// terms of its grammar.
var yamlMistakes = []struct {
	line   *regexp.Regexp
	advice string
}{
	{regexp.MustCompile(`^ *\t\s*[^\s#]`), "line is indented with a tab: use spaces"},
	{regexp.MustCompile(`^[ \w-]*:?\x{a0}`), "line contains a no-break space: use ordinary spaces"},
	{regexp.MustCompile(`^[\w-]+(:[^\s]| *=)`), "expected a colon and a space after the key, as in `id: n1`"},
	{regexp.MustCompile(`^ *(- |[\w.-]+:) *\[[^\]]*\]:`), `put an IPv6 address in quotes, such as "[::1]:7400"`},
	{regexp.MustCompile("^```"), "remove the Markdown code fence"},
}

// syntaxError reports the first of yamlMistakes in the file, or else the parser's error.
func (c *configFile) syntaxError(content []byte, err error) error {
	for i, line := range bytes.Split(content, []byte{'\n'}) {
		for _, mistake := range yamlMistakes {
			if mistake.line.Match(line) {
				return c.errorf(i+1, "", "%s", mistake.advice)
			}
		}
	}
	line, text := 0, err.Error()
	if at := yamlLine.FindStringSubmatch(text); at != nil {
		line, _ = strconv.Atoi(at[1])
		text = strings.TrimPrefix(text, at[0])
	}
	return c.errorf(line, "", "invalid YAML: %s", strings.TrimPrefix(text, "yaml: "))
}

func (c *configFile) readEntry(key, value *yaml.Node) error {
	flag := c.flags.Lookup(key.Value)
	if key.Kind != yaml.ScalarNode || flag == nil || len(flag.Annotations[fileAnnotation]) == 0 {
		return c.errorf(key.Line, key.Value, "unknown key; %s", c.allowedKeys())
	}
	for _, earlier := range c.values {
		if earlier.key == key.Value {
			return c.errorf(key.Line, key.Value, "duplicate key, already set on line %d", earlier.line)
		}
	}
	value = resolveAlias(value)
	text := value.Value
	switch {
	case key.Value == "peers" && value.Kind != yaml.ScalarNode:
		var err error
		if text, err = c.peers(value); err != nil {
			return err
		}
	case (key.Value == "stream-origins" || key.Value == "http-hosts") && value.Kind == yaml.SequenceNode:
		var entries []string
		if value.Decode(&entries) != nil {
			return c.errorf(value.Line, key.Value, "each entry must be a single value, not a list or a mapping")
		}
		text = strings.Join(entries, ",")
	case value.Kind != yaml.ScalarNode:
		return c.errorf(value.Line, key.Value, "expected a single value, not a list or a mapping")
	case value.Tag == "!!null":
		return c.errorf(key.Line, key.Value, "no value: add one after the colon, or remove the key")
	}
	c.values = append(c.values, fileValue{key: key.Value, text: text, line: key.Line})
	return nil
}

func resolveAlias(node *yaml.Node) *yaml.Node {
	if node.Kind == yaml.AliasNode {
		return node.Alias
	}
	return node
}

// peers converts a mapping of IDs to addresses, or a list of `id=address` or `id: address`, to the
// syntax of --peers.
func (c *configFile) peers(value *yaml.Node) (string, error) {
	entries := slices.Collect(slices.Chunk(value.Content, 2))
	if value.Kind == yaml.SequenceNode {
		entries = nil
		for _, item := range value.Content {
			entry := []*yaml.Node{item}
			if item.Kind == yaml.MappingNode && len(item.Content) == 2 {
				entry = item.Content
			}
			entries = append(entries, entry)
		}
	}
	var peers []string
	for _, entry := range entries {
		var parts []string
		for _, part := range entry {
			scalar := resolveAlias(part)
			if scalar.Kind != yaml.ScalarNode || scalar.Tag == "!!null" {
				return "", c.errorf(part.Line, "peers", "each entry needs an ID and an address, such as `n1: 10.0.0.1:7400`")
			}
			parts = append(parts, scalar.Value)
		}
		peers = append(peers, strings.Join(parts, "="))
	}
	return strings.Join(peers, ","), nil
}

func (c *configFile) allowedKeys() string {
	return "valid keys are " + strings.Join(FileKeys(c.flags), ", ")
}

// FileKeys returns, in sorted order, the flags that the configuration file can set.
func FileKeys(flags *pflag.FlagSet) []string {
	var keys []string
	flags.VisitAll(func(flag *pflag.Flag) {
		if len(flag.Annotations[fileAnnotation]) > 0 {
			keys = append(keys, flag.Name)
		}
	})
	slices.Sort(keys)
	return keys
}
