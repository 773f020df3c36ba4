package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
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
	return invalid(key, "%s: %s", where, fmt.Sprintf(format, args...))
}

func (c *configFile) read() error {
	f, err := os.Open(c.name)
	if err != nil {
		return transient("--config", "--config: %v", err)
	}
	content, err := io.ReadAll(io.LimitReader(f, maxConfigBytes+1))
	if err = errors.Join(err, f.Close()); err != nil {
		return transient("--config", "--config: %v", err)
	}
	if len(content) > maxConfigBytes {
		return c.errorf(0, "", "file is larger than %d bytes", maxConfigBytes)
	}
	decoder := yaml.NewDecoder(bytes.NewReader(content))
	var document yaml.Node
	switch err := decoder.Decode(&document); {
	case errors.Is(err, io.EOF):
		return c.errorf(0, "", "file is empty; %s", c.allowedKeys())
	case err != nil:
		return c.syntaxError(content, err)
	}
	if err := decoder.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return c.errorf(0, "", "file contains more than one YAML document")
	}
	root := document.Content[0]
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

func (c *configFile) syntaxError(content []byte, err error) error {
	for i, line := range bytes.Split(content, []byte{'\n'}) {
		if text := bytes.TrimLeft(line, " \t"); len(text) > 0 && bytes.ContainsRune(line[:len(line)-len(text)], '\t') {
			return c.errorf(i+1, "", "line is indented with a tab: use spaces")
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
	if value.Kind == yaml.AliasNode {
		value = value.Alias
	}
	text := value.Value
	switch {
	case key.Value == "peers" && value.Kind != yaml.ScalarNode:
		var err error
		if text, err = c.peers(value); err != nil {
			return err
		}
	case value.Kind != yaml.ScalarNode:
		return c.errorf(value.Line, key.Value, "expected a single value, not a list or a mapping")
	case value.Tag == "!!null":
		return c.errorf(key.Line, key.Value, "no value: add one after the colon, or remove the key")
	}
	c.values = append(c.values, fileValue{key: key.Value, text: text, line: key.Line})
	return nil
}

// peers converts a mapping of IDs to addresses, or a list of id=address, to the syntax of --peers.
func (c *configFile) peers(value *yaml.Node) (string, error) {
	var peers []string
	for i, entry := range value.Content {
		if entry.Kind != yaml.ScalarNode || entry.Tag == "!!null" {
			return "", c.errorf(entry.Line, "peers", "each entry needs an ID and an address, such as `n1: 10.0.0.1:7400`")
		}
		if value.Kind == yaml.MappingNode && i%2 == 1 {
			peers[i/2] += "=" + entry.Value
		} else {
			peers = append(peers, entry.Value)
		}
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
