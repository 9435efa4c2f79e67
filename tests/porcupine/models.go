package main

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// state has room for every model.
type state struct {
	number int
	texts  [2]string
}

// An operation has a name and a value in EDN. apply returns the value of the response, or failed.
type operation struct {
	name, value string
	apply       func(*state) string
}

const failed = ":failed"

// A model generates the n-th operation of a history.
type model func(rng *rand.Rand, n int) operation

var models = []struct {
	subject string
	next    model
}{
	{"register", register}, {"counter", counter}, {"mutex", mutex}, {"set", set}, {"strings", text},
	{"transactions", transaction},
}

func change(name string, value any, apply func(*state)) operation {
	edn := fmt.Sprintf("%#v", value)
	return operation{name, edn, func(s *state) string { apply(s); return edn }}
}

func swap(name, value string, from, to int) operation {
	return operation{name, value, func(s *state) string {
		if s.number != from {
			return failed
		}
		s.number = to
		return value
	}}
}

var readNumber = operation{"read", "nil", func(s *state) string { return fmt.Sprint(s.number) }}

func pick(rng *rand.Rand, choices ...operation) operation { return choices[rng.IntN(len(choices))] }

func register(rng *rand.Rand, _ int) operation {
	a, b := rng.IntN(4), rng.IntN(4)
	write := change("write", a, func(s *state) { s.number = a })
	return pick(rng, readNumber, write, swap("cas", fmt.Sprint([]int{a, b}), a, b))
}

func counter(rng *rand.Rand, _ int) operation {
	amount := rng.IntN(6) - 2
	return pick(rng, readNumber, change("add", amount, func(s *state) { s.number += amount }))
}

func mutex(rng *rand.Rand, _ int) operation {
	return pick(rng, swap("acquire", "nil", 0, 1), swap("release", "nil", 1, 0))
}

func set(rng *rand.Rand, _ int) operation {
	element := rng.IntN(8)
	read := operation{"read", "nil", func(s *state) string {
		isMissing := func(n int) bool { return s.number>>n&1 == 0 }
		return fmt.Sprint(slices.DeleteFunc([]int{0, 1, 2, 3, 4, 5, 6, 7}, isMissing))
	}}
	return pick(rng, read, change("add", element, func(s *state) { s.number |= 1 << element }))
}

func text(rng *rand.Rand, _ int) operation {
	value := []string{"", "a", "ü", "aü"}[rng.IntN(4)]
	get := operation{"get", "nil", func(s *state) string { return fmt.Sprintf("%q", s.texts[0]) }}
	put := change("put", value, func(s *state) { s.texts[0] = value })
	return pick(rng, get, get, put, change("append", value, func(s *state) { s.texts[0] += value }))
}

func transaction(rng *rand.Rand, n int) operation {
	accesses := rng.Perm(4)[:1+rng.IntN(3)]
	apply := func(s *state) string {
		var edn strings.Builder
		for _, access := range accesses {
			name, key := "r", access%2
			if access >= 2 {
				name, s.texts[key] = "w", fmt.Sprint(n+1)
			}
			fmt.Fprintf(&edn, "[:%s %d %s]", name, key, cmp.Or(s.texts[key], "nil"))
		}
		return "[" + edn.String() + "]"
	}
	return operation{"txn", apply(&state{}), apply}
}
