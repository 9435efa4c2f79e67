// Keeps many leases alive on one connection of the official Go client, through a leader transfer.
//
// It starts three members on loopback, with a delay between them. The client's member leads in the first half of the
// run and follows in the second. The exit code is 1 if a lease was lost.
//
//	go run ./leases -bin ../../../target/release -leases 100000 -duration 5m
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var (
	bin      = flag.String("bin", "", "the directory of the etcd binary, or three directories separated by commas")
	count    = flag.Int("leases", 5000, "the number of leases")
	ttl      = flag.Int64("ttl", 10, "the TTL of a lease, in seconds")
	duration = flag.Duration("duration", 30*time.Second, "how long all leases are kept alive")
	rtt      = flag.Duration("rtt", 5*time.Millisecond, "the round-trip time between members")
	keep     = flag.Bool("keep", false, "keep the data directories and logs")
)

// granters is the number of concurrent grants.
const granters = 200

type member struct {
	url    string
	id     uint64
	client *clientv3.Client
}

func main() {
	flag.Parse()
	if err := run(); err != nil {
		fmt.Println("FAIL leases:", err)
		os.Exit(1)
	}
	fmt.Println("ok leases")
}

func run() error {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	directory, err := os.MkdirTemp("", "leases-")
	if err != nil {
		return err
	}
	if *keep {
		fmt.Println("data and logs:", directory)
	} else {
		defer os.RemoveAll(directory)
	}
	members, stop, err := startCluster(ctx, directory)
	defer stop()
	if err != nil {
		return err
	}
	if err := moveLeader(ctx, members, members[0]); err != nil {
		return err
	}
	client := members[0].client
	before, err := client.Status(ctx, members[0].url)
	if err != nil {
		return err
	}

	var renewals, abandoned atomic.Int64
	begun := time.Now()
	if err := grantAll(ctx, client, &renewals, &abandoned); err != nil {
		return err
	}
	fmt.Printf("granted %d leases in %.1f s\n", *count, time.Since(begun).Seconds())
	for _, role := range []string{"leader", "follower"} {
		if role == "follower" {
			if err := moveLeader(ctx, members, members[1]); err != nil {
				return err
			}
		}
		renewals.Store(0)
		select {
		case <-time.After(*duration / 2):
		case <-ctx.Done():
			return ctx.Err()
		}
		rate := float64(renewals.Load()) / (*duration / 2).Seconds()
		fmt.Printf("as %s: %.0f renewals/s, the client has given up %d leases\n", role, rate, abandoned.Load())
	}

	listed, err := members[1].client.Leases(ctx)
	if err != nil {
		return err
	}
	after, err := client.Status(ctx, members[0].url)
	if err != nil {
		return err
	}
	expired, given := *count-len(listed.Leases), int(abandoned.Load())
	fmt.Printf("lost %d of %d leases: %d expired in the cluster, %d given up by the client; %d new terms\n",
		max(expired, given), *count, expired, given, after.RaftTerm-before.RaftTerm)
	if expired+given > 0 {
		return errors.New("leases were lost")
	}
	return nil
}

// grantAll grants the leases and keeps each alive from its grant on.
func grantAll(ctx context.Context, client *clientv3.Client, renewals, abandoned *atomic.Int64) error {
	var next atomic.Int64
	var group sync.WaitGroup
	failures := make([]error, granters)
	for granter := range granters {
		group.Go(func() {
			for next.Add(1) <= int64(*count) {
				lease, err := client.Grant(ctx, *ttl)
				var responses <-chan *clientv3.LeaseKeepAliveResponse
				if err == nil {
					responses, err = client.KeepAlive(context.Background(), lease.ID)
				}
				if err != nil {
					failures[granter] = err
					return
				}
				go func() {
					for range responses {
						renewals.Add(1)
					}
					abandoned.Add(1)
				}()
			}
		})
	}
	group.Wait()
	return errors.Join(failures...)
}

func moveLeader(ctx context.Context, members []member, to member) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for {
		status, err := to.client.Status(ctx, to.url)
		if err == nil && status.Leader == to.id {
			return nil
		}
		for _, leader := range members {
			if status != nil && leader.id == status.Leader {
				_, err = leader.client.MoveLeader(ctx, to.id)
			}
		}
		if ctx.Err() != nil {
			return fmt.Errorf("moving the leader: %w", errors.Join(ctx.Err(), err))
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// startCluster starts three members whose peers reach them through relays. stop is valid also after an error.
func startCluster(ctx context.Context, directory string) (members []member, stop func(), err error) {
	var processes []*exec.Cmd
	stop = func() {
		for _, process := range processes {
			process.Process.Kill()
			process.Wait()
		}
	}
	// For each member: its client port, its peer port, and the relay in front of the peer port.
	var ports [3][3]net.Listener
	var cluster []string
	for n := range ports {
		for kind := range ports[n] {
			if ports[n][kind], err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
				return nil, stop, err
			}
		}
		cluster = append(cluster, fmt.Sprintf("m%d=http://%s", n, ports[n][2].Addr()))
	}
	bins := strings.Split(*bin, ",")
	for n, own := range ports {
		name, url := fmt.Sprint("m", n), "http://"+own[0].Addr().String()
		own[0].Close()
		own[1].Close()
		process := exec.Command(filepath.Join(bins[n%len(bins)], "etcd"), "--name="+name,
			"--data-dir="+filepath.Join(directory, name), "--log-outputs="+filepath.Join(directory, name+".log"),
			"--listen-client-urls="+url, "--advertise-client-urls="+url,
			"--listen-peer-urls=http://"+own[1].Addr().String(),
			"--initial-advertise-peer-urls=http://"+own[2].Addr().String(),
			"--initial-cluster="+strings.Join(cluster, ","))
		process.Env, process.Stderr = []string{}, os.Stderr
		if err := process.Start(); err != nil {
			return nil, stop, err
		}
		processes = append(processes, process)
		go relay(own[2], own[1].Addr().String())
		members = append(members, member{url: url})
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for n := range members {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{members[n].url}, Logger: zap.NewNop()})
		if err != nil {
			return nil, stop, err
		}
		response, err := client.Get(ctx, "ready")
		if err != nil {
			return nil, stop, fmt.Errorf("waiting for %s: %w", members[n].url, err)
		}
		members[n].client, members[n].id = client, response.Header.MemberId
	}
	return members, stop, nil
}

func relay(listener net.Listener, to string) {
	for {
		peer, err := listener.Accept()
		if err != nil {
			return
		}
		member, err := net.Dial("tcp", to)
		if err != nil {
			peer.Close()
			continue
		}
		go delay(peer, member)
		go delay(member, peer)
	}
}

// delay copies bytes, each half a round trip after its arrival. It does not limit the bandwidth.
func delay(from, to net.Conn) {
	type packet struct {
		bytes []byte
		due   time.Time
	}
	packets := make(chan packet, 1024)
	go func() {
		defer to.Close()
		for packet := range packets {
			time.Sleep(time.Until(packet.due))
			// The other direction notices a closed connection.
			to.Write(packet.bytes)
		}
	}()
	defer close(packets)
	buffer := make([]byte, 64<<10)
	for {
		length, err := from.Read(buffer)
		if err != nil {
			return
		}
		packets <- packet{append([]byte(nil), buffer[:length]...), time.Now().Add(*rtt / 2)}
	}
}
