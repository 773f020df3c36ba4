package work

// TakeOverJournalCache makes w use the cache of another worker.
func (w *Worker) TakeOverJournalCache(from *Worker) { w.shared.Journals = from.shared.Journals }

// JournalCacheBytes returns the size of what w has cached.
func (w *Worker) JournalCacheBytes() int { return w.shared.Journals.Bytes() }
