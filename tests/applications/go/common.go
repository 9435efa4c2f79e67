// The connection, retries and processes, for all programs.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// ttl is the number of seconds after which the lease of a dead process ends.
const ttl = 2

var (
	etcd *clientv3.Client
	ctx  = context.Background()
)

func connect() {
	var err error
	etcd, err = clientv3.New(clientv3.Config{
		Endpoints:   strings.Split(os.Getenv("ETCD_ENDPOINTS"), ","),
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(withCaller)},
	})
	if err != nil {
		log.Fatal(err)
	}
}

// withCaller tells `jepsen-like serve` which line has made a request.
func withCaller(ctx context.Context, method string, request, answer any, connection *grpc.ClientConn,
	invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	for depth := 1; ; depth++ {
		_, file, line, ok := runtime.Caller(depth)
		if !ok {
			break
		}
		if !strings.Contains(file, "go.etcd.io/") && !strings.Contains(file, "google.golang.org/") {
			ctx = metadata.AppendToOutgoingContext(ctx, "caller", fmt.Sprintf("%s:%d", filepath.Base(file), line))
			break
		}
	}
	return invoke(ctx, method, request, answer, connection, options...)
}

func sleep(milliseconds int) {
	time.Sleep(time.Duration(milliseconds) * time.Millisecond)
}

// sure repeats a call until it has no error.
func sure[T any](call func() (T, error)) T {
	for {
		result, err := call()
		if err == nil {
			return result
		}
		log.Println(err)
		sleep(300)
	}
}

// read returns a value and its revision; "" and 0 if there is none.
func read(key string) (string, int64) {
	answer := sure(func() (*clientv3.GetResponse, error) { return etcd.Get(ctx, key) })
	if len(answer.Kvs) == 0 {
		return "", 0
	}
	return string(answer.Kvs[0].Value), answer.Kvs[0].ModRevision
}

// number reads a text that may be empty.
func number(text string) int {
	value, _ := strconv.Atoi(text)
	return value
}

func readNumber(key string) int {
	text, _ := read(key)
	return number(text)
}

func count(prefix string) int {
	options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithCountOnly()}
	return int(sure(func() (*clientv3.GetResponse, error) { return etcd.Get(ctx, prefix, options...) }).Count)
}

func unchanged(key string, revision int64) clientv3.Cmp {
	return clientv3.Compare(clientv3.ModRevision(key), "=", revision)
}

// putIf puts a value if the condition holds. For a twin, it puts the value in any case.
func putIf(condition clientv3.Cmp, key, value string) (bool, error) {
	if mistake {
		_, err := etcd.Put(ctx, key, value)
		return err == nil, err
	}
	answer, err := etcd.Txn(ctx).If(condition).Then(clientv3.OpPut(key, value)).Commit()
	return err == nil && answer.Succeeded, err
}

// create gives a key its first value.
func create(key, value string) {
	sure(func() (*clientv3.TxnResponse, error) {
		return etcd.Txn(ctx).If(unchanged(key, 0)).Then(clientv3.OpPut(key, value)).Commit()
	})
}

// together runs work in so many processes, and returns the sum of its results. Each process is this program again, and
// ends here.
func together(processes int, work func(process int) int) int {
	if process, isWorker := os.LookupEnv("WORKER"); isWorker {
		fmt.Print(work(number(process)))
		os.Exit(0)
	}
	var group sync.WaitGroup
	results := make([]int, processes)
	for process := range processes {
		group.Go(func() {
			worker := exec.Command(os.Args[0], os.Args[1:]...)
			worker.Env, worker.Stderr = append(os.Environ(), fmt.Sprint("WORKER=", process)), os.Stderr
			output, err := worker.Output()
			if err != nil {
				log.Fatal(err)
			}
			results[process] = number(string(output))
		})
	}
	group.Wait()
	sum := 0
	for _, result := range results {
		sum += result
	}
	return sum
}

// within returns a context that ends after so many seconds.
func within(seconds int) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, time.Duration(seconds)*time.Second)
}
