package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	prefix = "/registry/pods/default/"
	// Clients spread a fixed number of requests over this time, so both servers get the same work.
	period         = 4 * time.Second
	requestTimeout = 15 * time.Second
	// A request that could not begin this long after its phase did counts as failed.
	phaseTimeout = 25 * time.Second
)

// A tally holds the results of one kind of request.
type tally struct {
	latencies  []time.Duration
	failed     int
	firstError error
}

func (t *tally) failedShare() float64 {
	return float64(t.failed) / float64(max(1, t.failed+len(t.latencies)))
}

func (t *tally) percentile(percent int) time.Duration {
	if len(t.latencies) == 0 {
		return 0
	}
	slices.Sort(t.latencies)
	return t.latencies[(len(t.latencies)-1)*percent/100].Round(100 * time.Microsecond)
}

func (t *tally) String() string {
	text := fmt.Sprintf("%d served, p50 %v, p99 %v", len(t.latencies), t.percentile(50), t.percentile(99))
	if t.failed > 0 {
		text += fmt.Sprintf(", %d failed (%.160v)", t.failed, t.firstError)
	}
	return text
}

type results map[string]*tally

func (r results) of(kind string) *tally {
	if r[kind] == nil {
		r[kind] = &tally{}
	}
	return r[kind]
}

type workload struct {
	*deployment
	plan
	ctx     context.Context
	running sync.WaitGroup
	lock    sync.Mutex
	results results
}

// run also returns the directory with the logs.
func run(ctx context.Context, programs string, p plan) (results, string, error) {
	directory, err := os.MkdirTemp("", "deployment")
	if err != nil {
		return nil, "", err
	}
	d := &deployment{etcd: filepath.Join(programs, "etcd"), directory: directory}
	defer d.close()
	if err := d.start(ctx, p); err != nil {
		return nil, directory, err
	}
	w := &workload{deployment: d, plan: p, results: results{}}
	for _, phase := range []func(){w.fill, w.mix} {
		var cancel context.CancelFunc
		w.ctx, cancel = context.WithTimeout(ctx, phaseTimeout)
		phase()
		w.running.Wait()
		cancel()
	}
	return w.results, directory, nil
}

// repeat starts callers, each of which makes its requests one after another, evenly within the span.
func (w *workload) repeat(kind string, callers, requests int, span time.Duration, call func(ctx context.Context, number int) error) {
	begun := time.Now()
	for caller := range callers {
		w.running.Go(func() {
			for i := range requests {
				if w.ctx.Err() == nil {
					time.Sleep(time.Until(begun.Add(span * time.Duration(i) / time.Duration(requests))))
				}
				ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
				sent := time.Now()
				err := call(ctx, i*callers+caller)
				cancel()
				w.record(kind, time.Since(sent), err)
			}
		})
	}
}

func (w *workload) record(kind string, latency time.Duration, err error) {
	w.lock.Lock()
	defer w.lock.Unlock()
	if t := w.results.of(kind); err == nil {
		t.latencies = append(t.latencies, latency)
	} else if t.failed++; t.firstError == nil {
		t.firstError = err
	}
}

func (w *workload) key(number int) string { return fmt.Sprintf("%sweb-%09d", prefix, number%w.Keys) }

func (w *workload) batchSize() int { return min(100, max(1, 100_000/w.ValueBytes)) }

func (w *workload) batches(client *clientv3.Client) func(context.Context, int) error {
	value := strings.Repeat("v", w.ValueBytes)
	return func(ctx context.Context, number int) error {
		var puts []clientv3.Op
		for i := range w.batchSize() {
			puts = append(puts, clientv3.OpPut(w.key(number*w.batchSize()+i), value))
		}
		return errorOf(client.Txn(ctx).Then(puts...).Commit())
	}
}

func errorOf[T any](_ T, err error) error { return err }

func (w *workload) fill() {
	const callers = 16
	w.repeat("fill", callers, w.Puts/w.batchSize()/callers+1, 0, w.batches(w.connect(w.endpoints)))
}

func (w *workload) mix() {
	writer, reader := w.connect(w.endpoints), w.connect(w.endpoints)
	value := strings.Repeat("w", min(w.ValueBytes, 2_000))
	w.watch()
	w.repeat("put", w.Writers, 3_000/max(w.Writers, 30), period, func(ctx context.Context, number int) error {
		return errorOf(writer.Put(ctx, w.key(number*7), value))
	})
	w.repeat("batch", w.BatchWriters, 10, period, w.batches(w.connect(w.endpoints)))
	// A page has at most half a megabyte, a list eight, and a slow reader's response three.
	list := func(bytes int) []clientv3.OpOption {
		return []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithLimit(int64(bytes / (w.ValueBytes + 400)))}
	}
	w.repeat("page", w.Pagers, 20, period, func(ctx context.Context, _ int) error {
		return errorOf(reader.Get(ctx, prefix, list(500_000)...))
	})
	w.repeat("list", w.Listers, 3, period, func(ctx context.Context, _ int) error {
		return errorOf(reader.Get(ctx, prefix, list(8_000_000)...))
	})
	for i := range w.SlowReaders {
		remote := w.connect([]string{w.relay(w.endpoints[i%len(w.endpoints)], 0, 700_000)})
		w.repeat("slow read", 1, 1, 0, func(ctx context.Context, _ int) error {
			return errorOf(remote.Txn(ctx).Then(clientv3.OpGet(prefix, list(3_000_000)...)).Commit())
		})
	}
	holder := w.connect(w.endpoints)
	w.repeat("lease", w.Leases, 1, 0, func(ctx context.Context, number int) error {
		lease, err := holder.Grant(ctx, 60)
		if err != nil {
			return err
		}
		err = errorOf(holder.Put(ctx, fmt.Sprint("/held/", number), "", clientv3.WithLease(lease.ID)))
		return errors.Join(err, errorOf(holder.KeepAliveOnce(ctx, lease.ID)), errorOf(holder.Revoke(ctx, lease.ID)))
	})
	if w.Compacts {
		w.repeat("compaction", 1, 2, period, func(ctx context.Context, _ int) error {
			put, err := holder.Put(ctx, "/compacted", "")
			if err != nil {
				return err
			}
			return errorOf(holder.Compact(ctx, put.Header.Revision))
		})
	}
	w.behavePolitely()
}

// watch starts watchers that read all events, and streams that read none.
func (w *workload) watch() {
	reading, stalled := w.connect(w.endpoints), w.connect(w.endpoints)
	for range w.Watchers {
		go func() {
			for range reading.Watch(w.ctx, prefix, clientv3.WithPrefix()) {
			}
		}()
	}
	all := &pb.WatchCreateRequest{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix))}
	for range w.StalledWatchers {
		// These streams only burden the server, so their errors do not count.
		if stream, err := pb.NewWatchClient(stalled.ActiveConnection()).Watch(w.ctx); err == nil {
			stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: all}})
		}
	}
}

// behavePolitely is a controller with little to do, and a health probe.
func (w *workload) behavePolitely() {
	client := w.connect(w.endpoints)
	events := client.Watch(w.ctx, "/leader", clientv3.WithCreatedNotify())
	<-events
	w.repeat("polite put and event", 1, 40, period, func(ctx context.Context, _ int) error {
		put, err := client.Put(ctx, "/leader", "me")
		for err == nil {
			select {
			case response, isOpen := <-events:
				if !isOpen {
					return errors.New("the watch has ended")
				}
				if len(response.Events) > 0 && response.Events[len(response.Events)-1].Kv.ModRevision >= put.Header.Revision {
					return nil
				}
			case <-ctx.Done():
				err = ctx.Err()
			}
		}
		return err
	})
	w.repeat("polite list", 1, 40, period, func(ctx context.Context, _ int) error {
		return errorOf(client.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithLimit(5)))
	})
	probe := w.connect(w.endpoints)
	w.repeat("health", 1, 5, period, func(ctx context.Context, _ int) error {
		return errors.Join(errorOf(probe.Get(ctx, "health")), errorOf(probe.AlarmList(ctx)))
	})
}
