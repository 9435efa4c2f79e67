// Copies of keys in memory. Each twin leaves a gap before a watch, or after it.
package main

import (
	"fmt"
	"log"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/mirror"
)

const pods = 30

// store is a follower's copy.
type store struct{ sync.Map }

func (s *store) add(pairs ...*mvccpb.KeyValue) {
	for _, pair := range pairs {
		s.Store(string(pair.Key), string(pair.Value))
	}
}

// apply takes events until the watch ends.
func (s *store) apply(watch clientv3.WatchChan) {
	for answer := range watch {
		for _, event := range answer.Events {
			s.add(event.Kv)
		}
	}
}

// awaits reports whether the store gets these pods in time.
func (s *store) awaits(from, seconds int) bool {
	patience, cancel := within(seconds)
	defer cancel()
	for from < pods && patience.Err() == nil {
		if _, has := s.Load(fmt.Sprint("pods/", from)); has {
			from++
		} else {
			sleep(50)
		}
	}
	return from == pods
}

// keepsUp reports whether follow learns all pods that another process creates.
func keepsUp(follow func(*store)) bool {
	return 0 == together(2, func(process int) int {
		if process == 0 {
			for pod := range pods {
				create(fmt.Sprint("pods/", pod), fmt.Sprint("on node ", pod))
				sleep(50)
			}
			return 0
		}
		var known store
		sleep(400)
		go follow(&known)
		for count("pods/") < pods {
			sleep(500)
		}
		if known.awaits(pods-1, 15) && known.awaits(0, 3) {
			return 0
		}
		return 1
	})
}

// list reads all pods in pages of one revision. It returns that revision, and that of the last answer.
func list(known *store) (listed, latest int64, err error) {
	for from, end := "pods/", clientv3.GetPrefixRangeEnd("pods/"); ; sleep(60) {
		page, err := etcd.Get(ctx, from, clientv3.WithRange(end), clientv3.WithLimit(3), clientv3.WithRev(listed))
		if err != nil {
			return 0, 0, err
		}
		if listed == 0 {
			listed = page.Header.Revision
		}
		known.add(page.Kvs...)
		if !page.More {
			return listed, page.Header.Revision, nil
		}
		from = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
	}
}

// informer lists in pages and watches, as Kubernetes does. The twin takes the revision from the last page's header.
func informer() bool {
	return keepsUp(func(known *store) {
		for {
			listed, latest, err := list(known)
			if err != nil {
				log.Println(err)
				continue
			}
			if mistake {
				listed = latest
			}
			known.apply(etcd.Watch(ctx, "pods/", clientv3.WithPrefix(), clientv3.WithRev(listed+1)))
		}
	})
}

// syncer copies a prefix as `etcdctl make-mirror` does. The twin follows the copy with a watch from now.
func syncer() bool {
	return keepsUp(func(known *store) {
		for {
			source := mirror.NewSyncer(etcd, "pods/", 0)
			pages, failures := source.SyncBase(ctx)
			for page := range pages {
				known.add(page.Kvs...)
				sleep(100)
			}
			switch {
			case <-failures != nil:
			case mistake:
				known.apply(etcd.Watch(ctx, "pods/", clientv3.WithPrefix()))
			default:
				known.apply(source.SyncUpdates(ctx))
			}
		}
	})
}

// cache watches first, and then lists. The twin does not begin anew when its watch ends.
func cache() bool {
	return keepsUp(func(known *store) {
		for isFirst := true; isFirst || !mistake; isFirst = false {
			watch := etcd.Watch(ctx, "pods/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
			<-watch
			known.add(sure(func() (*clientv3.GetResponse, error) { return etcd.Get(ctx, "pods/", clientv3.WithPrefix()) }).Kvs...)
			known.apply(watch)
		}
	})
}
