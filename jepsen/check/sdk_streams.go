package check

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// checkSDKStreams checks what each client has read from its job's stream, from the submission to
// the end. The text is far below every limit, so that none may be dropped.
func checkSDKStreams(run *sdkRun) string {
	readers, chunks := 0, 0
	for _, j := range run.jobs {
		if j.parent == nil {
			readers++
			chunks += len(j.reported(history.ReportChunk, ""))
			run.checkTranscript(j)
		}
	}
	return fmt.Sprintf("%d readers, %d chunks", readers, chunks)
}

// transcript has the chunks that no reset has withdrawn.
type transcript []history.Chunk

func (t transcript) with(chunk history.Chunk) transcript {
	t = slices.DeleteFunc(t, func(earlier history.Chunk) bool { return chunk.Reset && earlier.Source == chunk.Source })
	return append(t, chunk)
}

// text returns the text of one source, or of all if that is empty.
func (t transcript) text(source string) string {
	var text strings.Builder
	for _, chunk := range t {
		if source == "" || chunk.Source == source {
			text.WriteString(chunk.Text)
		}
	}
	return text.String()
}

// checkTranscript follows a reader up to its first violation, which would explain any later one.
func (run *sdkRun) checkTranscript(j *sdkJob) {
	var shown transcript
	var latest uint64
	for _, read := range j.reported(history.ReportChunk, "") {
		chunk := *read.Chunk
		if chunk.Gap {
			run.violate(ReadersGetAllText, j, read.AtNs, "its reader got a gap before %q", chunk.Text)
			return
		}
		shown = shown.with(chunk)
		if chunk.Text == "" || strings.HasPrefix(chunk.Source, "/") {
			continue // text between steps does not name its attempt
		}
		for piece := range strings.FieldsSeq(chunk.Text) {
			id, _, _ := strings.Cut(piece, ":")
			execution, ok := j.source(history.ReportExecuted, chunk.Source, id)
			if ok && execution.Token < latest {
				run.violate(SupersededIsFenced, j, read.AtNs, "its reader got %q from token %d after text from token %d", piece, execution.Token, latest)
				return
			}
			latest = max(latest, execution.Token)
		}
		text := shown.text(chunk.Source)
		if !slices.ContainsFunc(j.reported(history.ReportExecuted, chunk.Source), func(execution history.Report) bool {
			return strings.HasPrefix(history.StreamText(execution.Value.ID()), text)
		}) {
			run.violate(ReadersGetAllText, j, read.AtNs, "its reader shows %q for step %s, which is not the start of what one execution wrote", text, chunk.Source)
			return
		}
	}
	if results := j.results(); len(results) > 0 && shown.text("") != j.finalText() {
		run.violate(ReadersGetAllText, j, results[0].AtNs, "its reader ends with\n%q instead of\n%q", shown.text(""), j.finalText())
	}
}

// finalText returns the text of a completed job: its headings, and what its recorded steps wrote.
func (j *sdkJob) finalText() string {
	var text strings.Builder
	for i, act := range j.Acts {
		text.WriteString(history.Heading(i))
		if received := j.reported(history.ReportReceived, strconv.Itoa(i)); act.Type == history.ActStream && len(received) > 0 {
			text.WriteString(history.StreamText(received[0].Value.ID()))
		}
	}
	return text.String()
}
