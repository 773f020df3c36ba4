//go:build !unix

package transport

import "math"

func maxFiles() int { return math.MaxInt32 }
