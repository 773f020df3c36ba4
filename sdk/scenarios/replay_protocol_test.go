//go:build unix && slow

package scenarios

// This file has the handlers and reports of the replay test, which README.md specifies.

const (
	lenientKind = "lenient"
	strictKind  = "strict"
)

// handler is the input of a job.
type handler struct {
	Number  int     `json:"number"`
	Ops     []*node `json:"ops"`
	Cleanup *node   `json:"cleanup,omitempty"`
}

// node is an operation of a handler. Its name is unique among all handlers.
type node struct {
	Op       string    `json:"op"`
	Name     string    `json:"name"`
	Ms       int       `json:"ms,omitempty"`
	Fail     string    `json:"fail,omitempty"`
	Catch    bool      `json:"catch,omitempty"`
	Stubborn bool      `json:"stubborn,omitempty"`
	Large    bool      `json:"large,omitempty"`
	Reply    string    `json:"reply,omitempty"`
	Style    string    `json:"style,omitempty"`
	Losers   string    `json:"losers,omitempty"`
	Limit    int       `json:"limit,omitempty"`
	OneName  bool      `json:"one_name,omitempty"`
	Later    bool      `json:"later,omitempty"`
	Rounds   [][]int   `json:"rounds,omitempty"`
	Ops      []*node   `json:"ops,omitempty"`
	Branches [][]*node `json:"branches,omitempty"`
	Act      *node     `json:"act,omitempty"`
	Undo     *node     `json:"undo,omitempty"`
}

// report is what a worker tells the test about one run of a handler.
type report struct {
	Handler int    `json:"handler"`
	Run     string `json:"run"`
	Attempt uint64 `json:"attempt"`
	Type    string `json:"type"`
	Name    string `json:"name"`
	Value   string `json:"value"`
	// Cut means that the caller's context was done, or its task canceled.
	Cut  bool  `json:"cut"`
	AtMs int64 `json:"at_ms"`
}

// choices has the choice of each decision, by its name.
type choices = map[string]string
