// Package lru is a cache that is bounded in bytes, and evicts the least recently used values first.
package lru

import (
	"container/list"
	"sync"
)

// Cache maps keys to values whose sizes add up to no more than its limit. It is safe for concurrent
// use, but does not guard the values: a caller that changes one uses [Cache.Take] and [Cache.Put].
type Cache[K comparable, V any] struct {
	// Evicted, if set before the first use, gets each value that [Cache.Put] overwrites or that makes room
	// for another. It must not use the cache.
	Evicted  func(V)
	maxBytes int

	mu    sync.Mutex
	bytes int
	byKey map[K]*list.Element
	// byUse has an *item for each key, the most recently used first.
	byUse list.List
}

type item[K comparable, V any] struct {
	key   K
	value V
	bytes int
}

// New returns an empty cache. With a limit of 0 or less, it stores nothing.
func New[K comparable, V any](maxBytes int) *Cache[K, V] {
	return &Cache[K, V]{maxBytes: maxBytes, byKey: make(map[K]*list.Element)}
}

// Get returns the value of a key, and makes it the most recently used.
func (c *Cache[K, V]) Get(key K) (value V, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	element, ok := c.byKey[key]
	if !ok {
		return value, false
	}
	c.byUse.MoveToFront(element)
	return element.Value.(*item[K, V]).value, true
}

// Take removes the value of a key and returns it, so that only one caller has it.
func (c *Cache[K, V]) Take(key K) (value V, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	element, ok := c.byKey[key]
	if !ok {
		return value, false
	}
	return c.remove(element), true
}

// Put replaces the value of a key, and evicts others to make room. bytes is the memory that the key
// and the value occupy, and counts as at least 1. A value that exceeds the limit by itself is not
// stored, and evicts only the key's previous value.
func (c *Cache[K, V]) Put(key K, value V, bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if previous, ok := c.byKey[key]; ok {
		c.evict(previous)
	}
	c.add(key, value, bytes)
}

// Replace is like [Cache.Put] if the key still has the old value, which must be comparable, and the new
// one fits. Otherwise it changes nothing, and returns false.
func (c *Cache[K, V]) Replace(key K, old, value V, bytes int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	element, ok := c.byKey[key]
	if !ok || any(element.Value.(*item[K, V]).value) != any(old) || bytes > c.maxBytes {
		return false
	}
	c.remove(element)
	c.add(key, value, bytes)
	return true
}

func (c *Cache[K, V]) add(key K, value V, bytes int) {
	bytes = max(bytes, 1)
	if bytes > c.maxBytes {
		return
	}
	for c.bytes > c.maxBytes-bytes {
		c.evict(c.byUse.Back())
	}
	c.byKey[key] = c.byUse.PushFront(&item[K, V]{key, value, bytes})
	c.bytes += bytes
}

// Clear removes all values.
func (c *Cache[K, V]) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.byKey)
	c.byUse.Init()
	c.bytes = 0
}

// Bytes returns the sum of the values' sizes.
func (c *Cache[K, V]) Bytes() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bytes
}

func (c *Cache[K, V]) evict(element *list.Element) {
	value := c.remove(element)
	if c.Evicted != nil {
		c.Evicted(value)
	}
}

func (c *Cache[K, V]) remove(element *list.Element) V {
	removed := c.byUse.Remove(element).(*item[K, V])
	delete(c.byKey, removed.key)
	c.bytes -= removed.bytes
	return removed.value
}
