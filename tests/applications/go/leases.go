// Keys that live as long as their process. Each twin does not notice the end of its lease.
package main

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// register writes a key with a new lease.
func register(key string) clientv3.LeaseID {
	return sure(func() (clientv3.LeaseID, error) {
		lease, err := etcd.Grant(ctx, ttl)
		if err != nil {
			return 0, err
		}
		_, err = etcd.Put(ctx, key, "up", clientv3.WithLease(lease.ID))
		return lease.ID, err
	})
}

// discovery announces services, and again when the client gives a lease up. The twin only drains the channel.
func discovery() bool {
	life, cancel := within(10)
	defer cancel()
	var group sync.WaitGroup
	var gone atomic.Bool
	for service := range 6 {
		group.Go(func() {
			for life.Err() == nil {
				renewals, err := etcd.KeepAlive(life, register(fmt.Sprint("services/", service)))
				if err == nil {
					for range renewals {
					}
				}
				if mistake && life.Err() == nil {
					gone.Store(true)
					<-life.Done()
				}
			}
		})
	}
	group.Wait()
	return !gone.Load()
}

// nodeLease renews in a loop of its own. The twin takes "lease not found" for a passing error.
func nodeLease() bool {
	life, cancel := within(9)
	defer cancel()
	lease, isGone := register("nodes/a"), false
	for ; life.Err() == nil; sleep(150) {
		_, err := etcd.KeepAliveOnce(life, lease)
		isGone = isGone || errors.Is(err, rpctypes.ErrLeaseNotFound)
		if isGone && !mistake {
			lease, isGone = register("nodes/a"), false
		}
	}
	return !isGone
}
