// Bank transfers with concurrency.STM, at each isolation level that detects conflicts.
package main

import (
	"fmt"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const transfers = 8

var levels = map[string]concurrency.Isolation{
	"snapshot":     concurrency.SerializableSnapshot,
	"serializable": concurrency.Serializable,
	"repeatable":   concurrency.RepeatableReads,
}

func balance(stm concurrency.STM, account string) int {
	// A missing account is empty.
	amount, _ := strconv.Atoi(stm.Get(account))
	return amount
}

func bank(role, name string) {
	etcd := connect()
	transact := func(level concurrency.Isolation, apply func(concurrency.STM)) {
		retry(func() (*clientv3.TxnResponse, error) {
			infallible := func(stm concurrency.STM) error { apply(stm); return nil }
			return concurrency.NewSTM(etcd, infallible, concurrency.WithIsolation(level))
		})
	}
	if role == "teller" {
		for number := range transfers {
			// The receipt makes a retry safe after a lost response.
			receipt := fmt.Sprint("receipts/", name, "/", number)
			transact(levels[name], func(stm concurrency.STM) {
				if stm.Get(receipt) == "" {
					stm.Put("accounts/payer", strconv.Itoa(balance(stm, "accounts/payer")-1))
					stm.Put("accounts/payee", strconv.Itoa(balance(stm, "accounts/payee")+1))
					stm.Put(receipt, "paid")
				}
			})
			time.Sleep(50 * time.Millisecond)
		}
		return
	}
	var tellers []worker
	for level := range levels {
		tellers = append(tellers, start("teller", level))
	}
	stop(tellers...)
	var balances [2]int
	transact(concurrency.Serializable, func(stm concurrency.STM) {
		balances = [2]int{balance(stm, "accounts/payer"), balance(stm, "accounts/payee")}
	})
	if total := len(levels) * transfers; balances != [2]int{-total, total} {
		harm("wrong balance", balances)
	}
}
