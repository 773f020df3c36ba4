package lru

import "testing"

type cache = Cache[string, int]

func TestCache(t *testing.T) {
	// Each case starts with a, b and c of 3 bytes each, in that order, in a cache of 10 bytes.
	for _, tc := range []struct {
		name  string
		do    func(*cache)
		keys  string
		bytes int
	}{
		{"fills up to the limit", func(c *cache) { c.Put("d", 0, 1) }, "abcd", 10},
		{"evicts the oldest", func(c *cache) { c.Put("d", 0, 5) }, "cd", 8},
		{"a get counts as a use", func(c *cache) { c.Get("a"); c.Put("d", 0, 2) }, "acd", 8},
		{"a put replaces", func(c *cache) { c.Put("b", 0, 4) }, "abc", 10},
		{"too large a value only removes its predecessor", func(c *cache) { c.Put("b", 0, 11) }, "ac", 6},
		{"no value is free", func(c *cache) { c.Put("d", 0, 0) }, "abcd", 10},
		{"replace makes room", func(c *cache) { c.Replace("a", 0, 1, 5) }, "ac", 8},
		{"replace needs the old value", func(c *cache) { c.Replace("a", 1, 2, 5); c.Replace("d", 0, 1, 1) }, "abc", 9},
		{"too large a replacement changes nothing", func(c *cache) { c.Replace("a", 0, 1, 11) }, "abc", 9},
		{"take removes", func(c *cache) { c.Take("b"); c.Take("d") }, "ac", 6},
		{"usable after clear", func(c *cache) { c.Clear(); c.Put("d", 0, 10) }, "d", 10},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := New[string, int](10)
			for _, key := range "abc" {
				c.Put(string(key), 0, 3)
			}
			tc.do(c)
			keys := ""
			for _, key := range "abcd" {
				if _, ok := c.Get(string(key)); ok {
					keys += string(key)
				}
			}
			if keys != tc.keys || c.Bytes() != tc.bytes {
				t.Errorf("the cache has %q in %d bytes, want %q in %d", keys, c.Bytes(), tc.keys, tc.bytes)
			}
		})
	}
}

func TestCache_ReturnsTheLatestValue(t *testing.T) {
	c := New[string, int](10)
	c.Put("a", 1, 1)
	c.Put("a", 2, 1)
	got, _ := c.Get("a")
	taken, _ := c.Take("a")
	if got != 2 || taken != 2 {
		t.Errorf("Get returned %d and Take %d, want 2", got, taken)
	}
}

func TestCache_WithoutRoomStoresNothing(t *testing.T) {
	c := New[string, int](0)
	c.Put("a", 1, 0)
	if _, ok := c.Get("a"); ok {
		t.Error("the value was stored")
	}
}
