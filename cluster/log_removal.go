package cluster

// segmentsPerRemoval is the number of segments that one write deletes. Deleting gigabytes at once
// would block appends for seconds, and could be taken for a stalled disk.
const segmentsPerRemoval = 4

// DeleteRange implements [raft.LogStore]. See [divergenceCheck.checkRemoval] for Raft's three
// reasons to call it.
func (w *watchedLog) DeleteRange(first, last uint64) error {
	end, err := w.LastIndex()
	if err != nil {
		return err
	}
	compacts := last < end
	if compacts {
		last = w.removable(last)
	}
	if last < first {
		return nil
	}
	if compacts || w.replaced.Load() {
		if first, err = w.removeCovered(first, last); err != nil {
			return err
		}
	}
	return w.remove(first, last)
}

// removeCovered removes a prefix of the log in steps, between which appends proceed, and returns
// the first entry that is left. It stops before last, and before the last entry of the newest
// snapshot, so that a crash between two steps leaves no gap after that snapshot.
func (w *watchedLog) removeCovered(first, last uint64) (uint64, error) {
	covered, err := w.snapshotted()
	if err != nil {
		return 0, err
	}
	segments := w.segments()
	for i := segmentsPerRemoval; i < len(segments) && segments[i].First <= min(last, covered); i += segmentsPerRemoval {
		if err := w.remove(first, segments[i].First-1); err != nil {
			return 0, err
		}
		first = segments[i].First
	}
	return first, nil
}

func (w *watchedLog) remove(first, last uint64) error {
	return w.disk.write("truncation of the log store", func() error {
		if err := w.checkRemoval(first, last); err != nil {
			return err
		}
		return w.LogStore.DeleteRange(first, last)
	})
}

// diskBytes returns the size of the log's files.
func (w *watchedLog) diskBytes() (bytes uint64) {
	for _, segment := range w.segments() {
		bytes += segment.Bytes
	}
	return bytes
}
