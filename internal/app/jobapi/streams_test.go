package jobapi_test

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestWriteStreams_StoresTheTextOfAnAttempt(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	x := a.poll()
	write := func(fields string) reply {
		return a.twice("WriteStreams", `{"writes": [{"lease": %s, %s}]}`, x.at("lease"), fields)
	}
	for fields, field := range map[string]string{
		`"texts": [{"stream": "s", "source": "a", "text": "x"}]`: "sequence", `"sequence": 1`: "texts", `"sequence": 1, "texts": [{"stream": "s", "source": "a"}]`: "text",
		`"sequence": 1, "texts": [{"stream": "s", "source": "a", "text": "` + strings.Repeat("x", registry.MaxStreamWriteBytes+1) + `"}]`: "texts",
	} {
		write(fields).has(`{"field": %q}`, field)
	}
	write(`"sequence": 1, "texts": [{"stream": "s", "source": "a", "first": true, "text": "x"}]`).has(`{"rejected": []}`)
	x.advance(`"records": [{"path": "a", "failure": {"failure": {}}, "took_ms": 7}]`)
	x.finish(`"result": 1`)
	write(`"sequence": 2, "texts": [{"stream": "s", "source": "a", "text": "y"}]`).has(`{"rejected": [{"index": 0, "code": "Fenced"}]}`)
	a.call("ReadStream", `{"job_id": "j", "stream": "s"}`).has(`{"state": "completed", "streams": ["s"], "chunks": [{"text": "x", "reset": false}, {"text": "", "source": "a", "reset": true}]}`)
	a.call("CreateStreamToken", `{"job_id": "j", "stream": "s", "ttl_ms": 3600001}`).has(`{"field": "ttl_ms"}`)
}
