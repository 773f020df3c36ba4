package rules

import (
	"strings"
	"testing"
)

func TestAddress(t *testing.T) {
	for _, test := range []struct{ text, addr, says string }{
		{" 127.0.0.1:7400 ", "127.0.0.1:7400", ""},
		{"http://127.0.0.1:8400", "127.0.0.1:8400", ""},
		{"https://n1.example.com:8400/ui/", "n1.example.com:8400", ""},
		{"[::1]:7400", "[::1]:7400", ""},
		{":0", ":0", ""},
		{"n1:http", "n1:http", ""},
		{"HTTP://LocalHost:8400", "LocalHost:8400", ""},
		{"grpc://n1:7400", "", "leave out grpc://"},
		{"${ADDRS}", "", "not expanded"},
		{"n1:7400\nn2:7400", "", "commas"},
		{"n1:7400,n2:7400", "", "single address"},
		{"n1", "", "such as n1:7400"},
		{"n1:", "", "such as n1:7400"},
		{"http://n1/", "", "such as n1:7400"},
		{"7400", "", "such as 127.0.0.1:7400"},
		{"n1:74000", "", "65535"},
		{"::1:7400", "", "brackets"},
		{"n1=10.0.0.1:7400", "", "leave out the id"},
		{"n1:7400;n2:7400", "", "commas"},
		{"n1:7400 n2:7400", "", "commas"},
	} {
		addr, err := Address(test.text)
		if addr != test.addr || (err == nil) != (test.says == "") || err != nil && !strings.Contains(err.Error(), test.says) {
			t.Errorf("%q: %q, %v", test.text, addr, err)
		}
	}
}
