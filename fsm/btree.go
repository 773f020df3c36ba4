package fsm

import (
	"cmp"

	"github.com/tidwall/btree"
)

// The state holds its B-trees through interfaces to keep builds fast. The compiler instantiates
// every method of a generic type in each package that can reach the type through a field or a
// signature. With concrete trees, that costs several seconds in every package built on fsm. The
// per-process sets of sequence numbers stay concrete, because an interface would enlarge each row.

// orderedMap is a [btree.Map].
type orderedMap[K cmp.Ordered, V any] interface {
	Len() int
	Get(key K) (V, bool)
	Set(key K, value V) (previous V, replaced bool)
	Load(key K, value V) (previous V, replaced bool)
	Delete(key K) (V, bool)
	Min() (K, V, bool)
	Max() (K, V, bool)
	Keys() []K
	Values() []V
	Scan(yield func(K, V) bool)
	Reverse(yield func(K, V) bool)
	Ascend(pivot K, yield func(K, V) bool)
	Descend(pivot K, yield func(K, V) bool)
}

func newOrderedMap[K cmp.Ordered, V any]() orderedMap[K, V] { return new(btree.Map[K, V]) }

// copyMap returns a copy-on-write copy, in constant time.
func copyMap[K cmp.Ordered, V any](m orderedMap[K, V]) orderedMap[K, V] {
	return m.(*btree.Map[K, V]).Copy()
}

// stringSet is a [btree.Set] of strings.
type stringSet interface {
	Len() int
	Contains(key string) bool
	Insert(key string)
	Load(key string)
	Delete(key string)
	Min() (string, bool)
	Keys() []string
	Scan(yield func(string) bool)
	Ascend(pivot string, yield func(string) bool)
}

func newStringSet() stringSet { return new(btree.Set[string]) }

// tree is a [btree.BTreeG]: a set of items in an order of the caller's choice.
type tree[T any] interface {
	Len() int
	Get(key T) (T, bool)
	Set(item T) (previous T, replaced bool)
	Load(item T) (previous T, replaced bool)
	Delete(key T) (T, bool)
	Less(a, b T) bool
	Min() (T, bool)
	Max() (T, bool)
	Items() []T
	Scan(yield func(T) bool)
	Ascend(pivot T, yield func(T) bool)
	Descend(pivot T, yield func(T) bool)
}

func newTree[T any](less func(a, b T) bool) tree[T] {
	return btree.NewBTreeGOptions(less, btree.Options{NoLocks: true})
}

// concrete returns the B-tree behind t. Frequent scans use it, because a callback that is passed
// through an interface escapes to the heap.
func concrete[T any](t tree[T]) *btree.BTreeG[T] { return t.(*btree.BTreeG[T]) }

// copyTree returns a copy-on-write copy, in constant time.
func copyTree[T any](t tree[T]) tree[T] { return concrete(t).Copy() }
