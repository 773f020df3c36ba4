package jsontext

import (
	"bytes"
	"crypto/sha256"
	"math"
	"slices"
	"strconv"
	"sync"
	"unicode/utf8"
)

// AppendString appends s as a JSON string in canonical form: only the
// quote, the backslash and control characters below U+0020 are escaped. s must
// be valid UTF-8. Spec 2.3.
func AppendString(dst []byte, s string) []byte {
	dst = append(dst, '"')
	start := 0
	for i := 0; i < len(s); i++ {
		if c := s[i]; c < 0x20 || c == '"' || c == '\\' {
			dst = append(dst, s[start:i]...)
			dst = appendEscaped(dst, c)
			start = i + 1
		}
	}
	dst = append(dst, s[start:]...)
	return append(dst, '"')
}

// canonicalizer writes canonical text while it scans. It writes the fields of an object in input
// order, and sorts them afterwards only if necessary.
type canonicalizer struct {
	Scanner
	dst []byte
	// members is a stack of the fields of all open objects.
	members []member
	// scratch is the buffer for sorting, hashBuffer that for text which is only
	// hashed.
	scratch    []byte
	hashBuffer []byte
	// foldZero writes -0.0 as 0.0, for comparisons.
	foldZero bool
	// wide is set while the canonicalizer has a token in wideTexts.
	wide bool
}

// wideTexts holds a token for each text in progress whose open objects have more than wideMembers
// fields. These take up to twenty times the size of the text, so only a few are sorted at a time.
var wideTexts = make(chan struct{}, 4)

const wideMembers = 4096

// member is a field of an open object: its decoded key, and the position of its canonical text in
// dst.
type member struct {
	key        []byte
	start, end int
}

// canonicalizers keeps buffers for reuse, because each append hashes its
// payload.
var canonicalizers = sync.Pool{New: func() any { return new(canonicalizer) }}

// Buffers larger than these are not pooled.
const maxPooledBytes, maxPooledMembers = 64 << 10, 1 << 10

// Append appends the canonical text of raw, which may be nested at most maxDepth deep. With
// foldZero, -0.0 becomes 0.0, for comparisons. On error, dst is unchanged.
func Append(dst []byte, raw []byte, maxDepth int, foldZero bool) ([]byte, error) {
	c := canonicalizers.Get().(*canonicalizer)
	c.dst, c.foldZero = dst, foldZero
	err := c.append(raw, maxDepth)
	out := c.dst
	c.release()
	if err != nil {
		return dst, err
	}
	return out, nil
}

// Hash is the SHA-256 of the canonical text of [name, raw].
func Hash(name string, raw []byte, maxDepth int) ([32]byte, error) {
	c := canonicalizers.Get().(*canonicalizer)
	defer c.release()
	c.dst = append(AppendString(append(c.hashBuffer[:0], '['), name), ',')
	if err := c.append(raw, maxDepth); err != nil {
		return [32]byte{}, err
	}
	c.hashBuffer = append(c.dst, ']')
	return sha256.Sum256(c.hashBuffer), nil
}

// append appends the canonical text of raw to c.dst.
func (c *canonicalizer) append(raw []byte, maxDepth int) error {
	if !utf8.Valid(raw) {
		return invalidUTF8(raw)
	}
	c.Scanner = Scanner{src: raw, maxDepth: maxDepth}
	c.space()
	if err := c.value(0); err != nil {
		return err
	}
	return c.end()
}

// release puts the canonicalizer back without the buffers that belong to
// callers.
func (c *canonicalizer) release() {
	if c.wide {
		<-wideTexts
	}
	c.Scanner, c.dst, c.foldZero, c.wide = Scanner{}, nil, false, false
	c.dropMembers(0)
	if cap(c.members) > maxPooledMembers {
		c.members = nil
	}
	if cap(c.scratch) > maxPooledBytes {
		c.scratch = nil
	}
	if cap(c.hashBuffer) > maxPooledBytes {
		c.hashBuffer = nil
	}
	canonicalizers.Put(c)
}

func (c *canonicalizer) value(depth int) error {
	start := c.pos
	switch b := c.Peek(); {
	case b == '{':
		return c.object(depth)
	case b == '[':
		return c.array(depth)
	case b == '"':
		body, _, err := c.str()
		if err != nil {
			return err
		}
		c.dst = appendCanonicalBody(c.dst, body, c.otherEscapes)
		return nil
	case b == '-' || '0' <= b && b <= '9':
		n, err := c.number()
		if err != nil {
			return err
		}
		if !n.float {
			c.dst = append(c.dst, n.text...)
			return nil
		}
		if c.foldZero && n.value == 0 {
			n.value = 0
		}
		c.dst = appendFloat(c.dst, n.value)
		return nil
	default:
		if err := c.literal(); err != nil {
			return err
		}
		c.dst = append(c.dst, c.src[start:c.pos]...)
		return nil
	}
}

func (c *canonicalizer) array(depth int) error {
	if err := c.Enter(depth); err != nil {
		return err
	}
	c.dst = append(c.dst, '[')
	for first := true; ; first = false {
		ok, err := c.NextElement(first)
		if err != nil {
			return err
		}
		if !ok {
			c.dst = append(c.dst, ']')
			return nil
		}
		if !first {
			c.dst = append(c.dst, ',')
		}
		if err := c.value(depth + 1); err != nil {
			return err
		}
	}
}

func (c *canonicalizer) object(depth int) error {
	if err := c.Enter(depth); err != nil {
		return err
	}
	c.dst = append(c.dst, '{')
	base, body, sorted := len(c.members), len(c.dst), true
	for first := true; ; first = false {
		key, escaped, ok, err := c.NextMember(first)
		if err != nil {
			return err
		}
		if !ok {
			break
		}
		if !first {
			c.dst = append(c.dst, ',')
		}
		start := len(c.dst)
		c.dst = append(appendCanonicalBody(c.dst, key, c.otherEscapes), ':')
		if escaped {
			key = AppendUnescaped(nil, key)
		}
		if !first && bytes.Compare(c.members[len(c.members)-1].key, key) >= 0 {
			sorted = false
		}
		index := len(c.members)
		if index == wideMembers && !c.wide {
			wideTexts <- struct{}{}
			c.wide = true
		}
		c.members = append(c.members, member{key: key, start: start})
		if err := c.value(depth + 1); err != nil {
			return err
		}
		c.members[index].end = len(c.dst)
	}
	if !sorted {
		c.sortMembers(body, c.members[base:])
	}
	c.dropMembers(base)
	c.dst = append(c.dst, '}')
	return nil
}

// dropMembers also clears the keys, which would keep their text in memory.
func (c *canonicalizer) dropMembers(base int) {
	clear(c.members[base:])
	c.members = c.members[:base]
}

// sortMembers sorts the fields in dst, starting at body. The last of duplicate keys wins.
func (c *canonicalizer) sortMembers(body int, members []member) {
	c.scratch = append(c.scratch[:0], c.dst[body:]...)
	slices.SortStableFunc(members, func(a, b member) int { return bytes.Compare(a.key, b.key) })
	c.dst = c.dst[:body]
	for i, m := range members {
		if i+1 < len(members) && bytes.Equal(m.key, members[i+1].key) {
			continue
		}
		if len(c.dst) > body {
			c.dst = append(c.dst, ',')
		}
		c.dst = append(c.dst, c.scratch[m.start-body:m.end-body]...)
	}
}

// appendCanonicalBody appends a string. If it has only canonical escapes, it is copied as is.
func appendCanonicalBody(dst, body []byte, otherEscapes bool) []byte {
	dst = append(dst, '"')
	if !otherEscapes {
		dst = append(dst, body...)
		return append(dst, '"')
	}
	for len(body) > 0 {
		if plain := bytes.IndexByte(body, '\\'); plain != 0 {
			if plain < 0 {
				plain = len(body)
			}
			dst = append(dst, body[:plain]...)
			body = body[plain:]
			continue
		}
		r, size := nextRune(body)
		if r < 0x20 || r == '"' || r == '\\' {
			dst = appendEscaped(dst, byte(r))
		} else {
			dst = utf8.AppendRune(dst, r)
		}
		body = body[size:]
	}
	return append(dst, '"')
}

// appendEscaped appends one of the characters that canonical text escapes.
func appendEscaped(dst []byte, c byte) []byte {
	switch c {
	case '"', '\\':
		return append(dst, '\\', c)
	case '\b':
		return append(dst, '\\', 'b')
	case '\t':
		return append(dst, '\\', 't')
	case '\n':
		return append(dst, '\\', 'n')
	case '\f':
		return append(dst, '\\', 'f')
	case '\r':
		return append(dst, '\\', 'r')
	default:
		const hex = "0123456789abcdef"
		return append(dst, '\\', 'u', '0', '0', hex[c>>4], hex[c&15])
	}
}

// appendFloat appends a finite float as spec 2.3 says: the shortest digits that
// read back as the same float, with a point from 1e-5 up to 1e16, and otherwise
// with an exponent that has a sign and no leading zero.
func appendFloat(dst []byte, x float64) []byte {
	if x == 0 {
		if math.Signbit(x) {
			return append(dst, "-0.0"...)
		}
		return append(dst, "0.0"...)
	}
	start := len(dst)
	if size := math.Abs(x); 1e-5 <= size && size < 1e16 {
		dst = strconv.AppendFloat(dst, x, 'f', -1, 64)
		if bytes.IndexByte(dst[start:], '.') < 0 {
			dst = append(dst, ".0"...)
		}
		return dst
	}
	dst = strconv.AppendFloat(dst, x, 'e', -1, 64)
	// strconv pads the exponent to two digits.
	if n := len(dst); dst[n-2] == '0' && (dst[n-3] == '-' || dst[n-3] == '+') {
		dst[n-2] = dst[n-1]
		dst = dst[:n-1]
	}
	return dst
}
