// Judge checks a file with bbolt, and changes random rows. It prints a checksum of the rows before and after.
//
//	judge FILE PAGE_SIZE SEED
package main

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"log"
	"math/rand"
	"os"
	"strconv"

	bolt "go.etcd.io/bbolt"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func checksum(db *bolt.DB) uint32 {
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	must(db.View(func(tx *bolt.Tx) error {
		must(<-tx.Check())
		return tx.ForEach(func(name []byte, bucket *bolt.Bucket) error {
			sum.Write(name)
			return bucket.ForEach(func(key, value []byte) error {
				sum.Write(key)
				sum.Write(value)
				return nil
			})
		})
	}))
	return sum.Sum32()
}

// Deletes make bbolt rebalance, which assumes more about a tree than Check verifies.
func change(bucket *bolt.Bucket, rng *rand.Rand) {
	var keys [][]byte
	must(bucket.ForEach(func(key, _ []byte) error {
		keys = append(keys, bytes.Clone(key))
		return nil
	}))
	tenths := rng.Intn(10)
	for _, key := range keys {
		if rng.Intn(10) < tenths {
			must(bucket.Delete(key))
		} else if rng.Intn(20) == 0 {
			must(bucket.Put(key, make([]byte, rng.Intn(6000))))
		}
	}
}

func main() {
	pageSize, err := strconv.Atoi(os.Args[2])
	must(err)
	seed, err := strconv.ParseInt(os.Args[3], 10, 64)
	must(err)
	rng := rand.New(rand.NewSource(seed))
	options := bolt.Options{PageSize: pageSize, NoSync: true, NoGrowSync: true, NoFreelistSync: rng.Intn(2) == 0}
	db, err := bolt.Open(os.Args[1], 0o600, &options)
	must(err)
	before := checksum(db)
	for range rng.Intn(3) {
		must(db.Update(func(tx *bolt.Tx) error {
			return tx.ForEach(func(_ []byte, bucket *bolt.Bucket) error {
				change(bucket, rng)
				return nil
			})
		}))
	}
	fmt.Println(before, checksum(db))
	must(db.Close())
}
