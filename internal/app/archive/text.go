package archive

import (
	"strconv"
	"strings"
)

// makeStorable replaces what PostgreSQL would reject in a row, or would fail to query. It returns the
// value of the column original: nil, or a JSON object with the former text of each changed column.
func makeStorable(t *table, row []any) any {
	var originals map[string]string
	for i, value := range row {
		text, ok := value.(string)
		if !ok {
			continue
		}
		stored := storableText(text)
		if t.columns[i].isJSON() {
			stored = storableJSON(stored)
		}
		if stored != text {
			if originals == nil {
				originals = make(map[string]string)
			}
			originals[t.columns[i].name], row[i] = text, stored
		}
	}
	if originals == nil {
		return nil
	}
	return marshal(originals)
}

func storableText(text string) string {
	return strings.ReplaceAll(strings.ToValidUTF8(text, "\uFFFD"), "\x00", "\uFFFD")
}

// maxNumber limits the length and the exponent of a JSON number, far below the range of PostgreSQL's
// numeric type. That type prints every digit of 1e-16000.
const maxNumber = 1000

// storableJSON replaces NUL with U+FFFD, and quotes huge numbers. The cluster has rejected invalid JSON and
// unpaired surrogates.
func storableJSON(text string) string {
	var out []byte
	copied := 0
	replace := func(from, to int, with string) { out, copied = append(append(out, text[copied:from]...), with...), to }
	for i, inString := 0, false; i < len(text); {
		start, c := i, text[i]
		i++
		switch {
		case c == '"':
			inString = !inString
		case c == '\\' && strings.HasPrefix(text[start:], `\u0000`):
			i = start + len(`\u0000`)
			replace(start, i, `\ufffd`)
		case c == '\\':
			i++
		case !inString && (c == '-' || '0' <= c && c <= '9'):
			for i < len(text) && strings.IndexByte("0123456789.eE+-", text[i]) >= 0 {
				i++
			}
			if isHuge(text[start:i]) {
				replace(start, i, `"`+text[start:i]+`"`)
			}
		}
	}
	if out == nil {
		return text
	}
	return string(append(out, text[copied:]...))
}

func isHuge(number string) bool {
	exponent := 0
	if at := strings.IndexAny(number, "eE"); at >= 0 {
		exponent, _ = strconv.Atoi(number[at+1:]) // saturates
	}
	return len(number) > maxNumber || exponent > maxNumber || exponent < -maxNumber
}
