package transport

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strings"
)

// explainPort responds to plaintext HTTP that this port does not serve: a browser or curl on the
// gRPC port, or a gRPC client that is not configured for TLS. Without a response the node would
// look broken.
func (l *Listener) explainPort(conn *unreadConn) {
	// An HTTP request starts with its method and a space.
	begin, _ := bufio.NewReaderSize(conn, 16).Peek(len("GET "))
	method, _, _ := strings.Cut(string(begin), " ")
	tcp, ok := conn.Conn.(*net.TCPConn)
	if !ok || method == "" || strings.Trim(method, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") != "" {
		conn.Close()
		return
	}
	// Package client recognizes this status code.
	status, text := http.StatusUpgradeRequired, "This node requires TLS."
	if method != "PRI" {
		status, text = http.StatusBadRequest, "This port serves gRPC. HTTP is served on the node's --http-addr."
	}
	sendLast(conn, tcp, fmt.Appendf(nil, "HTTP/1.1 %d %s\r\nConnection: close\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n\r\n%s\n",
		status, http.StatusText(status), len(text)+1, text))
}
