// Writes that are repeated after an error. Each twin takes the error for a failure.
package main

import (
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const items = 15

// attempts numbers the keys of new items.
var attempts = 0

// appendTo adds an item under a new key, and marks its ID as used. The twin has no ID.
func appendTo(prefix string, id int, item string) {
	sure(func() (*clientv3.TxnResponse, error) {
		attempts++
		key, mark := fmt.Sprintf("%s%04d", prefix, attempts), fmt.Sprint("used/", id)
		if mistake {
			return etcd.Txn(ctx).If(unchanged(key, 0)).Then(clientv3.OpPut(key, item)).Commit()
		}
		return etcd.Txn(ctx).If(unchanged(mark, 0)).Then(clientv3.OpPut(mark, ""), clientv3.OpPut(key, item)).Commit()
	})
}

// auditLog appends each event once.
func auditLog() bool {
	for event := range items {
		appendTo("audit/", event, fmt.Sprint("user ", event, " logged in"))
	}
	return count("audit/") == items
}

// queue passes mails from a producer to a consumer, which moves each to the sent ones.
func queue() bool {
	together(2, func(process int) int {
		if process == 0 {
			for mail := range items {
				appendTo("queue/", mail, fmt.Sprint("mail ", mail))
			}
			create("closed", "yes")
			return 0
		}
		for isClosed := false; ; {
			first := sure(func() (*clientv3.GetResponse, error) { return etcd.Get(ctx, "queue/", clientv3.WithFirstCreate()...) })
			if len(first.Kvs) > 0 {
				key, mail := string(first.Kvs[0].Key), first.Kvs[0]
				sent := clientv3.OpPut("sent/"+key, string(mail.Value))
				// After an error, the next look shows whether the mail has moved.
				_, _ = etcd.Txn(ctx).If(unchanged(key, mail.ModRevision)).Then(clientv3.OpDelete(key), sent).Commit()
				continue
			}
			if isClosed {
				return 0
			}
			sleep(200)
			isClosed = count("closed") > 0
		}
	})
	return count("sent/") == items
}

// defaults gives each tenant a quota, which another process raises once. The twin sets the default with a plain put.
func defaults() bool {
	together(2, func(process int) int {
		for tenant := range items {
			key := fmt.Sprint("quotas/", tenant)
			if process == 0 {
				sure(func() (bool, error) { return putIf(unchanged(key, 0), key, "10") })
				sleep(150)
				continue
			}
			for quota, revision := read(key); quota != "20"; quota, revision = read(key) {
				if revision == 0 {
					sleep(80)
					continue
				}
				// After an error, the next read shows whether the quota is raised.
				_, _ = etcd.Txn(ctx).If(unchanged(key, revision)).Then(clientv3.OpPut(key, "20")).Commit()
			}
		}
		return 0
	})
	sum := 0
	for tenant := range items {
		sum += readNumber(fmt.Sprint("quotas/", tenant))
	}
	return sum == 20*items
}
