// Service discovery during a rolling update, with go-kit and with go-zero.
package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/go-kit/kit/sd"
	"github.com/go-kit/kit/sd/etcdv3"
	kitlog "github.com/go-kit/log"
	"github.com/zeromicro/go-zero/core/discov"
	"github.com/zeromicro/go-zero/core/logx"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	service  = "services/search"
	replicas = 3
	ttl      = 3
	// A difference that lasts for this many seconds is harm.
	patience = 12
)

type discovery struct {
	register  func(name string) (deregister func())
	subscribe func() (instances func() []string)
}

func kitClient() etcdv3.Client {
	return must(etcdv3.NewClient(context.Background(), endpoints, etcdv3.ClientOptions{}))
}

var goKit = discovery{
	register: func(name string) func() {
		client, option := kitClient(), etcdv3.NewTTLOption(time.Second, ttl*time.Second)
		entry := etcdv3.Service{Key: service + "/" + name, Value: name, TTL: option}
		// Registrar.Register makes the same call, but only logs an error.
		retry(func() (any, error) { return nil, client.Register(entry) })
		return etcdv3.NewRegistrar(client, entry, kitlog.NewLogfmtLogger(os.Stderr)).Deregister
	},
	subscribe: func() func() []string {
		instancer := must(etcdv3.NewInstancer(kitClient(), service+"/", kitlog.NewLogfmtLogger(os.Stderr)))
		return func() []string {
			events := make(chan sd.Event, 100)
			instancer.Register(events)
			defer instancer.Deregister(events)
			return (<-events).Instances
		}
	},
}

var goZero = discovery{
	register: func(name string) func() {
		logx.SetWriter(logx.NewWriter(os.Stderr))
		discov.TimeToLive = ttl
		publisher := discov.NewPublisher(endpoints, service, name)
		retry(func() (any, error) { return nil, publisher.KeepAlive() })
		return func() {
			publisher.Stop()
			// The publisher revokes its lease in the background.
			time.Sleep(200 * time.Millisecond)
		}
	},
	subscribe: func() func() []string {
		logx.SetWriter(logx.NewWriter(os.Stderr))
		return retry(func() (*discov.Subscriber, error) { return discov.NewSubscriber(endpoints, service) }).Values
	},
}

func (d discovery) run(role, name string) {
	switch role {
	case "server":
		defer d.register(name)()
		respond(func() string { return name })
	case "consumer":
		instances := d.subscribe()
		respond(func() string { return asSet(instances()) })
	default:
		rollingUpdate()
	}
}

func asSet(names []string) string {
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(names))), " ")
}

func rollingUpdate() {
	consumers := []worker{start("consumer", "a"), start("consumer", "b")}
	var servers []worker
	for number := range 2 * replicas {
		servers = append(servers, start("server", fmt.Sprint("server-", number)))
		time.Sleep(500 * time.Millisecond)
		if len(servers) > replicas {
			stop(servers[0])
			servers = servers[1:]
		}
	}
	observe(servers, consumers)
	stop(append(consumers, servers...)...)
}

// observe reports harm every second, since an expiry can make a stale list correct again by chance.
func observe(servers, consumers []worker) {
	etcd, ages := connect(), map[string]int{}
	for second := 0; second < 2*ttl || len(ages) > 0 && second < 2*ttl+patience; second++ {
		time.Sleep(time.Second)
		current := differences(etcd, servers, consumers)
		maps.DeleteFunc(ages, func(process string, _ int) bool { return current[process] == "" })
		for process, kind := range current {
			switch ages[process]++; ages[process] {
			case 2:
				harm("recently "+kind, process)
			case patience:
				harm(kind, process)
			}
		}
	}
}

// differences returns the processes that disagree with etcd, with the kind of harm.
func differences(etcd *clientv3.Client, servers, consumers []worker) map[string]string {
	response := retry(func() (*clientv3.GetResponse, error) {
		return etcd.Get(context.Background(), service+"/", clientv3.WithPrefix())
	})
	var registered []string
	for _, entry := range response.Kvs {
		registered = append(registered, string(entry.Value))
	}
	found := map[string]string{}
	for _, server := range servers {
		if name := server.ask(); !slices.Contains(registered, name) {
			found[name] = "unregistered"
		}
	}
	for _, consumer := range consumers {
		if consumer.ask() != asSet(registered) {
			found[fmt.Sprint("consumer with pid ", consumer.Process.Pid)] = "stale"
		}
	}
	return found
}
