package chaos

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// fencedStore is the mock store of one round. It keeps no data.
type fencedStore struct {
	// greatest has the greatest token that was accepted for each lock or slot.
	greatest map[string]uint64
	// tokenless has the first write without a token for each lock. The job of a write is its lock.
	tokenless map[string]write
	rejected  []write
	// writes counts all, and unknown those whose token no worker was granted for their lock.
	writes, unknown int
}

func newFencedStore() fencedStore {
	return fencedStore{greatest: make(map[string]uint64), tokenless: make(map[string]write)}
}

// store returns an error if the token is stale. Like a real store, it cannot reject a write without one.
func (h *lockHistory) store(now time.Duration, w *worker, lock string, token uint64) error {
	h.writes++
	if token == 0 {
		h.tokenless[lock] = cmp.Or(h.tokenless[lock], write{at: now, worker: w, job: lock})
		return nil
	}
	i, found := h.search(lock, token)
	if !found {
		h.unknown++
	} else if l := h.byName[lock][i]; l.worker == w {
		l.wrote = now
	}
	if token < h.greatest[lock] {
		h.rejected = append(h.rejected, write{at: now, worker: w, job: lock})
		return fmt.Errorf("fencing token %d is stale: %s has been written with %d", token, lock, h.greatest[lock])
	}
	h.greatest[lock] = token
	return nil
}

// readStoreWrite reads the query or a JSON body. The token is 0 if it is missing or no number, as
// when a program sends "undefined".
func readStoreWrite(r *http.Request) (lock string, token uint64, err error) {
	var body struct {
		Lock         string
		FencingToken json.RawMessage `json:"fencing_token"`
	}
	text, err := io.ReadAll(io.LimitReader(r.Body, maxRequestBytes+1))
	if err != nil || len(text) > maxRequestBytes {
		return "", 0, fmt.Errorf("request body is truncated or larger than %d bytes", maxRequestBytes)
	}
	_ = json.Unmarshal(text, &body) // a body that is not JSON is ignored
	lock = cmp.Or(r.URL.Query().Get("lock"), body.Lock)
	switch {
	case r.Method == http.MethodGet || r.Method == http.MethodHead:
		return "", 0, fmt.Errorf("%s does not write to the store: use POST", r.Method)
	case lock == "":
		return "", 0, errors.New(`missing lock name: add ?lock=NAME&fencing_token=N to the URL, or send JSON with these fields`)
	case len(lock) > registry.MaxStringBytes:
		return "", 0, fmt.Errorf("the lock name must be at most %d bytes", registry.MaxStringBytes)
	}
	token, err = strconv.ParseUint(cmp.Or(r.URL.Query().Get("fencing_token"), strings.Trim(string(body.FencingToken), `"`)), 10, 64)
	if err != nil {
		return lock, 0, nil
	}
	return lock, token, nil
}
