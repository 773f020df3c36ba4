//go:build unix

package decide

import (
	"encoding/json"
	"fmt"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// expensive are schemas with payloads that would take seconds, minutes or all
// memory if nothing were counted.
func expensive() map[string][2]string {
	const schema, payload = maxSchemaBytes - 200, registry.MaxJSONBytes - 500
	list := func(item string) string { return "[" + repeated(payload, item) + "]" }
	object := func(item string) string { return "{" + repeated(payload, item) + "}" }
	deep := func(times int, open, inside, end string) string {
		return strings.Repeat(open, times) + inside + strings.Repeat(end, times)
	}
	return map[string][2]string{
		"required":              {`{"items":{"required":[` + repeated(schema, `"N"`) + `]}}`, list(`{}`)},
		"required in a not":     {`{"items":{"not":{"required":["0",` + repeated(schema, `"xN"`) + `]}}}`, list(`{"0":0}`)},
		"enum":                  {`{"items":{"enum":[` + repeated(schema, `N`) + `]}}`, list(`9999`)},
		"enum of lists":         {`{"items":{"enum":[` + repeated(5000, `[N,1]`) + `]}}`, list(`[9999,1]`)},
		"const":                 {`{"items":{"const":[` + repeated(schema, `1e300`) + `]}}`, list(`1`)},
		"uniqueItems":           {`{"uniqueItems":true}`, list(`N`)},
		"nested uniqueItems":    {`{"uniqueItems":true,"items":{"$ref":"#"}}`, deep(100, "[", repeated(payload-200, `[N]`), "]")},
		"patternProperties":     {`{"patternProperties":{` + repeated(9000, `"N$":{}`) + `}}`, object(`"N":1`)},
		"dependentRequired":     {`{"items":{"dependentRequired":{` + repeated(8000, `"N":[]`) + `}}}`, list(`{}`)},
		"dependentSchemas":      {`{"items":{"dependentSchemas":{` + repeated(8000, `"N":{}`) + `}}}`, list(`{}`)},
		"propertyNames":         {`{"propertyNames":{"anyOf":[` + repeated(9000, `{"const":"N"}`) + `]}}`, object(`"299":1`)},
		"pattern":               {`{"pattern":"(x+x+)+(x{1,900})y"}`, `"` + strings.Repeat("x", payload) + `"`},
		"patterns":              {`{"items":{"not":{"pattern":"(x+x+)+(x{1,20})y"}}}`, list(`"xxxxxxxxxxxxxxxxxxxxxx"`)},
		"multipleOf":            {`{"items":{"multipleOf":1e-300}}`, list(`1.7e300`)},
		"minimum":               {`{"items":{"minimum":0}}`, list(`1`)},
		"alternatives":          {`{"items":{"anyOf":[` + repeated(9000, `{"type":"null"}`) + `]}}`, list(`1`)},
		"faults in the depth":   {deep(100, `{"items":`, `{"oneOf":[{"type":"string"},{"type":"integer"}]}`, "}"), deep(100, "[", repeated(payload, `N`), "]")},
		"unevaluatedItems":      {deep(60, `{"allOf":[`, `{"items":true}`, `],"unevaluatedItems":false}`), list(`1`)},
		"unevaluatedProperties": {deep(60, `{"allOf":[`, `{"additionalProperties":true}`, `],"unevaluatedProperties":false}`), object(`"N":1`)},
		"references":            {doubling(60), `1`},
		"a chain of references": {`{"items":{"$ref":"#/$defs/0"},"$defs":{` + chain(400) + `}}`, list(`1`)},
		"a chain in the depth":  {`{"$ref":"#/$defs/0","$defs":{` + strings.Replace(chain(400), ":true", `:{"items":{"$ref":"#"}}`, 1) + `}}`, deep(120, "[", "1", "]")},
		"contains":              {`{"contains":{"type":"string"}}`, list(`1`)},
	}
}

func chain(length int) string {
	var b strings.Builder
	for i := range length {
		fmt.Fprintf(&b, `"%d":{"$ref":"#/$defs/%d"},`, i, i+1)
	}
	fmt.Fprintf(&b, `"%d":true`, length)
	return b.String()
}

// costsLittle fails if a call takes much time of the processor, or much memory.
// Without limits each of the calls takes over half a minute, or all memory. The
// bounds leave room for the race detector, under which pools forget what they hold.
func costsLittle(t *testing.T, call func()) {
	t.Helper()
	const maxTime, maxBytes = 15 * time.Second, 4 << 30
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	begin := threadTime(t)
	call()
	took := threadTime(t) - begin
	runtime.ReadMemStats(&after)
	bytes := after.TotalAlloc - before.TotalAlloc
	t.Logf("%v, %d MB", took.Round(time.Millisecond), bytes>>20)
	if took > maxTime || bytes > maxBytes {
		t.Error("that is too much")
	}
}

// threadTime is how long this thread has run. Others on a busy machine do not
// count.
func threadTime(t *testing.T) time.Duration {
	const thisThread = 1 // RUSAGE_THREAD
	var usage syscall.Rusage
	if err := syscall.Getrusage(thisThread, &usage); err != nil {
		prereqtest.Missing(t, "the CPU time of a thread is unavailable: "+err.Error())
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func TestNoPayloadCostsMuch(t *testing.T) {
	slowtest.Mark(t)
	for name, c := range expensive() {
		t.Run(name, func(t *testing.T) {
			r, _ := newTestRegistry(t)
			mustRegister(t, r, job("p", c[0], registry.EventSemanticsSpec{}))
			costsLittle(t, func() {
				_, err := r.AppendEvent(t.Context(), "p", appendNote(c[1], ""), nil)
				if code := registry.CodeOf(err); code != 0 && code != registry.CodePayloadRejected && code != registry.CodeTooLarge {
					t.Error(err)
				}
			})
		})
	}
}

// TestNoRandomSchemaCostsMuch puts many small schemas together and lets them meet
// a large payload.
func TestNoRandomSchemaCostsMuch(t *testing.T) {
	slowtest.Mark(t)
	for seed := range 10 {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			draw := func(generator *rapid.Generator[any], count int) string {
				var texts []string
				for i := range count {
					text, err := json.Marshal(generator.Example(seed*1000 + i))
					if err != nil {
						t.Fatal(err)
					}
					texts = append(texts, string(text))
				}
				return strings.Join(texts, ",")
			}
			each := `{"anyOf":[` + draw(smallSchema(3), 10) + `]}`
			schema := `{"items":` + each + `,"$defs":{"a":{"items":` + each + `},"b":{"$anchor":"b","not":{"$ref":"#/$defs/a"}}}}`
			values := draw(smallValue(3), 100) + ","
			payload := "[" + strings.Repeat(values, 500_000/len(values)) + "1]"
			r, _ := newTestRegistry(t)
			mustRegister(t, r, job("p", schema, registry.EventSemanticsSpec{}))
			costsLittle(t, func() {
				_, err := r.AppendEvent(t.Context(), "p", appendNote(payload, ""), nil)
				if code := registry.CodeOf(err); code != 0 && code != registry.CodePayloadRejected && code != registry.CodeTooLarge {
					t.Error(err)
				}
			})
		})
	}
}

func TestNoSchemaCostsMuchToCompile(t *testing.T) {
	slowtest.Mark(t)
	nested := strings.Repeat(`{"not":`, 120)
	for name, schema := range map[string]string{
		"many":           `{"allOf":[` + repeated(2950, `{}`) + `]}`,
		"nested":         nested + `{"allOf":[` + repeated(2000, `{}`) + `]}` + strings.Repeat("}", 120),
		"hidden":         `{"allOf":[` + repeated(8000, `{"$ref":"#/x/N"}`) + `],"x":[` + repeated(1400, `{}`) + `]}`,
		"ids":            `{"allOf":[` + repeated(12_000, `{"$id":"N"}`) + `]}`,
		"large patterns": `{"allOf":[` + repeated(1900, `{"pattern":"N{1000}"}`) + `]}`,
		"equal hashes":   `{"required":[` + repeated(4000, `[]`) + `]}`,
	} {
		t.Run(name, func(t *testing.T) {
			r, _ := newTestRegistry(t)
			registration := job("p", schema, registry.EventSemanticsSpec{})
			for i := range 200 {
				another := registration.EventTypes[0]
				another.Name = fmt.Sprint(i)
				another.PayloadSchema = registry.JSON(strings.Replace(schema, "{", fmt.Sprintf(`{"title":"%d",`, i), 1))
				registration.EventTypes = append(registration.EventTypes, another)
			}
			costsLittle(t, func() {
				if _, err := r.RegisterProcess(t.Context(), registration); !registry.IsDefinite(err) {
					t.Errorf("%v", err)
				}
			})
		})
	}
}

func TestNoSelectorsCostMuch(t *testing.T) {
	slowtest.Mark(t)
	deep := strings.Repeat(`{"a":`, 100) + "[" + repeated(registry.MaxJSONBytes-1000, "1.5") + "]" + strings.Repeat("}", 100)
	for name, c := range map[string]struct {
		selector registry.Selector
		text     string
	}{
		"pointers":  {registry.Selector{Kind: registry.SelectPointer, Text: strings.Repeat("/a", 100) + "/0"}, "{N}"},
		"present":   {registry.Selector{Kind: registry.SelectPresent, Text: strings.Repeat("/a", 100) + "/999999"}, "{N}"},
		"payloads":  {registry.Selector{Kind: registry.SelectPayload}, ""},
		"templates": {registry.Selector{Kind: registry.SelectTemplate, Text: strings.Repeat("{", 1<<12)}, strings.Repeat("{", 1<<20-5000) + "{N}"},
	} {
		t.Run(name, func(t *testing.T) {
			r, _ := newTestRegistry(t)
			input := registry.Selector{Kind: registry.SelectTemplate, Text: c.text}
			for i := range registry.MaxSelectorsPerEventType - 2 {
				input.Fields = append(input.Fields, registry.TemplateField{Name: fmt.Sprint(i), Selector: c.selector})
			}
			mustRegister(t, r, job("p", `{}`, registry.EventSemanticsSpec{Wake: &registry.WakeSpec{Input: input}}))
			costsLittle(t, func() {
				_, err := r.AppendEvent(t.Context(), "p", appendNote(deep, ""), nil)
				if refusal := wantCode(t, err, registry.CodeTooLarge); refusal.Fields.Field != "steps" || !strings.Contains(refusal.Message, "selectors") {
					t.Errorf("%v", err)
				}
			})
		})
	}
}
