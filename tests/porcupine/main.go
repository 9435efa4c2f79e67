// Compares the verdicts of `jepsen-like check` with Porcupine's on generated histories.
package main

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/anishathalye/porcupine"
)

var (
	checker = flag.String("checker", "jepsen-like", "the program under test")
	first   = flag.Uint64("first", 0, "the first seed")
	count   = flag.Uint64("count", 5000, "histories per model")
)

// An operation without a response has no output. It never ends, so it can also come after all others.
var specification = porcupine.Model{
	Init: func() any { return state{} },
	Step: func(before, input, output any) (bool, any) {
		after := before.(state)
		result := input.(operation).apply(&after)
		return output == nil || output == result, after
	},
}

// generate runs clients against a store. With an odd seed the store uses old states and applies failed operations.
func generate(next model, seed uint64) (edn []byte, history []porcupine.Operation) {
	type pending struct {
		operation
		process     int
		call        int64
		end, result string
	}
	rng := rand.New(rand.NewPCG(seed, 0))
	isFaulty := func() bool { return seed%2 == 1 && rng.IntN(6) == 0 }
	record := func(op *pending, kind, value string) {
		edn = fmt.Appendf(edn, "{:process %d :type :%s :f :%s :key 0 :value %s}\n", op.process, kind, op.name, value)
	}
	states, clients, length := []state{{}}, make([]*pending, 1+rng.IntN(5)), 4+rng.IntN(30)
	for now, begun, ended := int64(0), 0, 0; ended < length; now++ {
		client := rng.IntN(len(clients))
		switch op := clients[client]; {
		case op == nil && begun < length:
			clients[client] = &pending{operation: next(rng, begun), process: begun, call: now}
			record(clients[client], "invoke", clients[client].value)
			begun++
		case op == nil:
		case op.end == "":
			current := states[len(states)-1]
			if isFaulty() {
				current = states[rng.IntN(len(states))]
			}
			op.end, op.result = "ok", op.apply(&current)
			if rng.IntN(10) == 0 {
				op.end = "info"
			} else if op.result == failed || rng.IntN(10) == 0 {
				op.end = "fail"
			}
			if op.end == "ok" || op.end == "info" && rng.IntN(2) == 0 || isFaulty() {
				states = append(states, current)
			}
		default:
			entry, value := porcupine.Operation{Input: op.operation, Call: op.call, Return: math.MaxInt64}, op.value
			if op.end == "ok" {
				entry.Output, entry.Return, value = op.result, now, op.result
			}
			if op.end != "fail" {
				history = append(history, entry)
			}
			record(op, op.end, value)
			clients[client] = nil
			ended++
		}
	}
	return edn, history
}

// compare keeps the histories of a model if a verdict differs.
func compare(subject string, next model) error {
	directory, err := os.MkdirTemp("", "porcupine-"+subject)
	if err != nil {
		return err
	}
	expected := map[string]string{}
	for seed := *first; seed < *first+*count; seed++ {
		edn, history := generate(next, seed)
		path := filepath.Join(directory, fmt.Sprint(seed, ".edn"))
		if err := os.WriteFile(path, edn, 0o644); err != nil {
			return err
		}
		expected[path] = "illegal"
		if porcupine.CheckOperations(specification, history) {
			expected[path] = "legal"
		}
	}
	command := exec.Command(*checker, "check", "--json", "--quiet", "--as", subject, directory)
	command.Stderr = os.Stderr
	// Illegal histories make the command fail, so its status matters only if verdicts are missing.
	output, status := command.Output()
	verdicts, counts := json.NewDecoder(bytes.NewReader(output)), map[string]uint64{}
	for range expected {
		var ours struct{ Path, Verdict, Reason string }
		if err := verdicts.Decode(&ours); err != nil {
			return fmt.Errorf("verdicts are missing (%v): %w", status, err)
		}
		isWithheld := expected[ours.Path] == "legal" && strings.HasPrefix(ours.Reason, "too little")
		if ours.Verdict != expected[ours.Path] && !isWithheld {
			return fmt.Errorf("Porcupine says %s, and jepsen-like %+v", expected[ours.Path], ours)
		}
		counts[ours.Verdict]++
	}
	fmt.Printf("%s: both say legal for %d and illegal for %d; %d show too little\n",
		subject, counts["legal"], counts["illegal"], counts["unknown"])
	if min(counts["legal"], counts["illegal"]) < *count/20 {
		return fmt.Errorf("%s: one verdict is too rare for a comparison", subject)
	}
	return os.RemoveAll(directory)
}

func main() {
	flag.Parse()
	for _, model := range models {
		if err := compare(model.subject, model.next); err != nil {
			log.Fatal(err)
		}
	}
}
