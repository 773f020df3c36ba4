package cli

import (
	"testing"
)

func TestKeyFlags(t *testing.T) {
	d := newDesk(t)
	const register = `process register --disposition rerunnable --input {"type":"external"} --id `
	const fail = ` --result {"type":"failure","class":"execution","code":"c","message":"m"}`
	for _, step := range [][2]string{
		{register + "a --serial chat", `serial key chat$`},
		{register + "b --serial chat", `id b`},
		{register + "c --serial chat", `id c`},
		{"process get b", `status waiting .* waiting behind a$`},
		{"process get c", `waiting behind b; a has the key`},
		{"process list", `c external waiting .* its turn after b`},
		{"process retry b", `status waiting .* waiting behind a$`},
		{"lease claim b --owner me --ttl 1m", `waiting for an earlier process`},
		{"process complete a" + fail, `failed`},
		{"process retry a", `id a-retry-1 .* serial key chat`},
		{"process get a-retry-1", `waiting behind c; b has the key`},

		{register + "u --unique doc", `unique key doc`},
		{"process complete u" + fail, `failed`},
		{register + "v --unique doc", `id v`},
		{register + "w --unique doc", `w was not created: it was merged into v`},
		{"process get w", `merged into .v.`},
		{"process get v", `merged 1 submission`},
		{"process continue u", `would run beside .v., which has the same unique key. .* or cancel it$`},
		{"process retry u", `u-retry-1 was not created: it was merged into v`},
		{"process complete v" + fail, `failed`},
		{"process retry u", `id u-retry-1-\w+ status unfinished`},
		{register + "s --unique-until-started other", `unique key other \(until started\)`},

		{register + "d --debounce user --debounce-period 1m", `debounce key user \(1m0s, at most 10m0s\)`},
		{"process complete d" + fail, `failed`},
		{register + "e --debounce user --debounce-period 1m --debounce-max-wait 2m", `at most 2m0s`},
		{"process retry d", `id d-retry-1 `},

		{register + "x --debounce user", `requires --debounce-period`},
		{register + "x --debounce-max-wait 1m", `require --debounce KEY`},
		{register + "x --unique a --unique-until-started a", `exclude each other`},
		{register + "x --serial=", `serial.key must not be empty`},
	} {
		d.shows(t, step[0], step[1])
	}
}
