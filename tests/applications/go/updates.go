// Read, change, write. Each twin writes its result without a comparison.
package main

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// move takes an amount from one key and adds it to another.
func move(from, to string, amount int) error {
	if mistake {
		source, target := readNumber(from), readNumber(to)
		taken, given := strconv.Itoa(source-amount), strconv.Itoa(target+amount)
		_, err := etcd.Txn(ctx).Then(clientv3.OpPut(from, taken), clientv3.OpPut(to, given)).Commit()
		return err
	}
	_, err := concurrency.NewSTM(etcd, func(stm concurrency.STM) error {
		stm.Put(from, strconv.Itoa(number(stm.Get(from))-amount))
		stm.Put(to, strconv.Itoa(number(stm.Get(to))+amount))
		return nil
	})
	return err
}

// stmStock sells apples one by one, in software transactions.
func stmStock() bool {
	create("stock/apple", "100")
	sold := together(2, func(int) (sold int) {
		for range 12 {
			if move("stock/apple", "sold/apple", 1) == nil {
				sold++
			}
			sleep(60)
		}
		return sold
	})
	return readNumber("sold/apple") >= sold
}

// stmBank transfers any amounts between three accounts, whose sum stays.
func stmBank() bool {
	account := func(nth int) string { return fmt.Sprint("accounts/", nth%3) }
	for nth := range 3 {
		create(account(nth), "1000")
	}
	together(2, func(process int) int {
		for round := range 12 {
			_ = move(account(round+process), account(round+process+1), 1+(round*7+process*5)%23)
			sleep(40)
		}
		return 0
	})
	return readNumber(account(0))+readNumber(account(1))+readNumber(account(2)) == 3000
}

// update edits a JSON document, and begins anew after a conflict or an error. The edit says whether it has changed anything.
func update[T any](key string, edit func(*T) bool) {
	sure(func() (bool, error) {
		for {
			var document T
			text, revision := read(key)
			if err := json.Unmarshal([]byte(text), &document); err != nil || !edit(&document) {
				return false, err
			}
			sleep(20)
			changed, _ := json.Marshal(document)
			if isDone, err := putIf(unchanged(key, revision), key, string(changed)); isDone || err != nil {
				return isDone, err
			}
		}
	})
}

// guaranteedUpdate lets controllers add labels to one object, as the storage layer of Kubernetes does.
func guaranteedUpdate() bool {
	create("pods/web", `{"app":"web"}`)
	together(2, func(process int) int {
		for round := range 8 {
			label := fmt.Sprintf("controller-%d/step-%d", process, round)
			update("pods/web", func(labels *map[string]string) bool {
				isNew := (*labels)[label] == ""
				(*labels)[label] = "done"
				return isNew
			})
		}
		return 0
	})
	labels := 0
	update("pods/web", func(all *map[string]string) bool { labels = len(*all); return false })
	return labels == 17
}

// semaphore lets two machines of three reboot at a time. One document lists them.
func semaphore() bool {
	type reboots struct {
		Max     int      `json:"max"`
		Holders []string `json:"holders"`
	}
	create("reboots", `{"max":2,"holders":[]}`)
	dropped := together(3, func(process int) (dropped int) {
		for round := range 4 {
			name, isHolder := fmt.Sprintf("machine-%d-%d", process, round), false
			// A machine that waits for too long skips its reboot.
			for tries := 0; !isHolder && tries < 10; tries++ {
				update("reboots", func(now *reboots) bool {
					isListed := slices.Contains(now.Holders, name)
					isHolder = isListed || len(now.Holders) < now.Max
					now.Holders = append(now.Holders, name)
					return isHolder && !isListed
				})
				sleep(100)
			}
			isFirst := isHolder
			update("reboots", func(now *reboots) bool {
				isListed := slices.Contains(now.Holders, name)
				if isFirst && !isListed {
					dropped++
				}
				isFirst = false
				now.Holders = slices.DeleteFunc(now.Holders, func(holder string) bool { return holder == name })
				return isListed
			})
		}
		return dropped
	})
	return dropped == 0
}
