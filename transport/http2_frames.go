package transport

import (
	"encoding/binary"

	"golang.org/x/net/http2"
)

// frames incrementally parses one direction of an HTTP/2 connection.
type frames struct {
	// skip is the number of bytes before the next frame header.
	skip    int
	inFrame bool
	head    [9]byte
	got     int
	header  func(http2.FrameHeader)
	// payload may be nil.
	payload func([]byte)
}

// complete reports whether the parser is at a frame boundary.
func (f *frames) complete() bool { return f.skip == 0 && f.got == 0 }

func (f *frames) follow(p []byte) {
	for len(p) > 0 {
		if f.skip > 0 {
			n := min(f.skip, len(p))
			if f.inFrame && f.payload != nil {
				f.payload(p[:n])
			}
			f.skip -= n
			p = p[n:]
			continue
		}
		f.inFrame = false
		n := copy(f.head[f.got:], p)
		f.got += n
		p = p[n:]
		if f.got < len(f.head) {
			return
		}
		f.got, f.inFrame = 0, true
		f.skip = int(f.head[0])<<16 | int(f.head[1])<<8 | int(f.head[2])
		f.header(http2.FrameHeader{
			Type: http2.FrameType(f.head[3]), Flags: http2.Flags(f.head[4]), Length: uint32(f.skip),
			StreamID: binary.BigEndian.Uint32(f.head[5:]) & (1<<31 - 1),
		})
	}
}
