package history

import "fmt"

// The kind of the jobs of the conversations workload, and the name of their signals.
const ConversationKind, MessageSignal = "conversation", "message"

// Conversation is the input of one generation of a job.
type Conversation struct {
	Key string `json:"key"`
	// Each generation reads PerGeneration messages. The job completes after that many Generations,
	// unless that is 0, and in any case after a message of the [Closer].
	PerGeneration int `json:"per_generation"`
	Generations   int `json:"generations"`
	// Continues counts the job's earlier generations, and Read has their messages.
	Continues int       `json:"continues"`
	Read      []Message `json:"read"`
}

// Message is the value of a signal. Each sender of a key numbers its messages from 1.
type Message struct {
	Sender int `json:"s"`
	Number int `json:"n"`
}

// Closer is the sender of a key's last message.
const Closer = -1

// String returns the text that a handler writes to its stream for the message.
func (m Message) String() string { return fmt.Sprintf("[%d.%d]", m.Sender, m.Number) }

// Conversations is what the clients of the conversations workload have seen.
type Conversations struct {
	Jobs []ConversationJob `json:"jobs"`
	// Overlaps describes the first listing that had two unfinished jobs of a key, for each such key.
	Overlaps map[string]string `json:"overlaps,omitempty"`
	// Faults counts the kills and pauses of workers.
	Faults int `json:"faults"`
	// Missed has the goals that the run has not reached.
	Missed []string `json:"missed,omitempty"`
}

// ConversationJob is a job that a client has awaited and followed since its first attempt.
type ConversationJob struct {
	ID string `json:"id"`
	// Result has the messages of all generations, and Text is the transcript of the stream.
	Result Conversation `json:"result"`
	Text   string       `json:"text"`
	Error  string       `json:"error,omitempty"`
	// Successor is the ID of the job that got its unread signals, or empty.
	Successor string `json:"successor,omitempty"`
}
