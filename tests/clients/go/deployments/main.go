// Command deployments draws a deployment and a workload from each seed, and runs them on two servers. A seed fails if
// the server under test refuses requests that the reference serves, or delays them several times as long.
//
//	go run ./deployments -ours DIR -reference DIR -cgroup DIR [-first SEED] [-count N]
//
// It needs root, for cgroups and loop mounts. All traffic stays on loopback.
package main

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
)

const (
	// A latency counts as a delay from this multiple of the reference's, plus the noise of a shared machine.
	delayFactor = 4
	medianNoise = 50 * time.Millisecond
	tailNoise   = 750 * time.Millisecond
)

var (
	ours      = flag.String("ours", "", "directory of the etcd under test")
	reference = flag.String("reference", "", "directory of the etcd to compare with")
	cgroup    = flag.String("cgroup", "", "cgroup with the memory controller, in which children may be created")
	cpuCgroup = flag.String("cpu-cgroup", "", "the same for the CPU controller, if it is in another hierarchy (cgroup v1)")
	first     = flag.Uint64("first", 0, "the first seed")
	count     = flag.Uint64("count", 100, "the number of seeds")
	verbose   = flag.Bool("v", false, "print the results of every kind of request")
)

func main() {
	flag.Parse()
	if *ours == "" || *reference == "" || *cgroup == "" {
		flag.Usage()
		os.Exit(2)
	}
	if *cpuCgroup == "" {
		*cpuCgroup = *cgroup
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	verdicts := map[string]int{}
	for seed := *first; seed < *first+*count && ctx.Err() == nil; seed++ {
		plan, begun := draw(seed), time.Now()
		verdict, details := judge(ctx, plan)
		if ctx.Err() == nil {
			verdicts[verdict]++
			fmt.Printf("seed %d: %s, %.0f s: %+v\n%s", seed, verdict, time.Since(begun).Seconds(), plan, details)
		}
	}
	fmt.Printf("%d passed, %d FAILED, %d undecided\n", verdicts["passed"], verdicts["FAILED"], verdicts["undecided"])
	if verdicts["passed"] < int(*count) {
		os.Exit(1)
	}
}

func judge(ctx context.Context, plan plan) (verdict, details string) {
	theirs, logs, err := run(ctx, *reference, plan)
	if err != nil {
		return "undecided", fmt.Sprintf("    the reference does not run: %v; logs in %s\n", err, logs)
	}
	os.RemoveAll(logs)
	own, logs, err := run(ctx, *ours, plan)
	if err != nil {
		return "FAILED", fmt.Sprintf("    %v; logs in %s\n", err, logs)
	}
	var lines strings.Builder
	verdict = "passed"
	for _, kind := range slices.Sorted(maps.Keys(theirs)) {
		fault := compare(own.of(kind), theirs.of(kind))
		if fault != "" {
			verdict = "FAILED"
		}
		if fault != "" || *verbose {
			fmt.Fprintf(&lines, "    %s%s: %v; reference: %v\n", kind, fault, own.of(kind), theirs.of(kind))
		}
	}
	if verdict == "passed" {
		os.RemoveAll(logs)
	} else {
		fmt.Fprintf(&lines, "    logs in %s\n", logs)
	}
	return verdict, lines.String()
}

// compare names the way in which own is worse, if it is.
func compare(own, theirs *tally) string {
	if theirs.failed == 0 && own.failed > 0 || own.failedShare() > theirs.failedShare()+0.1 {
		return " is refused"
	}
	// Where the reference fails too, its latencies are those of its luckiest requests.
	isSlow := func(percent int, noise time.Duration) bool {
		return theirs.failed == 0 && own.percentile(percent) > delayFactor*theirs.percentile(percent)+noise
	}
	if isSlow(50, medianNoise) || isSlow(99, tailNoise) {
		return " is delayed"
	}
	return ""
}
