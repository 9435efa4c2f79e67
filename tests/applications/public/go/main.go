// Drivers of public Go libraries. A driver prints "harm: KIND: DETAILS" for each harm that it detects.
package main

import (
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var endpoints = strings.Split(os.Getenv("ETCD_ENDPOINTS"), ",")

var drivers = map[string]func(role, name string){"go-kit": goKit.run, "go-zero": goZero.run, "stm": bank}

func main() {
	args := append(os.Args[1:], "", "", "")
	run, isKnown := drivers[args[0]]
	if !isKnown || endpoints[0] == "" {
		log.Fatal("usage: jepsen-like serve -- driver go-kit|go-zero|stm")
	}
	run(args[1], args[2])
}

func harm(kind string, details any) {
	fmt.Printf("harm: %s: %v\n", kind, details)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](result T, err error) T {
	check(err)
	return result
}

// retry repeats a call until it has no error.
func retry[T any](call func() (T, error)) T {
	for {
		result, err := call()
		if err == nil {
			return result
		}
		log.Println(err)
		time.Sleep(300 * time.Millisecond)
	}
}

func connect() *clientv3.Client {
	return must(clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()}))
}

// A worker is another process of this driver. The end of its input tells it to stop.
type worker struct {
	*exec.Cmd
	input  io.WriteCloser
	output io.Reader
}

func start(role, name string) worker {
	command := exec.Command(os.Args[0], os.Args[1], role, name)
	command.Stderr = os.Stderr
	started := worker{command, must(command.StdinPipe()), must(command.StdoutPipe())}
	check(command.Start())
	return started
}

// ask returns the worker's state, without a request to etcd.
func (w worker) ask() (state string) {
	must(fmt.Fprintln(w.input))
	must(fmt.Fscanf(w.output, "%q\n", &state))
	return state
}

// respond is the worker's side of ask. It returns when the worker must stop.
func respond(state func() string) {
	for {
		if _, err := os.Stdin.Read(make([]byte, 1)); err != nil {
			return
		}
		fmt.Printf("%q\n", state())
	}
}

func stop(workers ...worker) {
	for _, w := range workers {
		check(w.input.Close())
	}
	for _, w := range workers {
		check(w.Wait())
	}
}
