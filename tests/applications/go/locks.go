// The locks and elections of the package concurrency. Each twin trusts that it still holds its lock.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// inSessions repeats work for some seconds, each time with a new session.
func inSessions(seconds int, work func(context.Context, *concurrency.Session) error) {
	shift, cancel := within(seconds)
	defer cancel()
	for ; shift.Err() == nil; sleep(200) {
		session := sure(func() (*concurrency.Session, error) { return concurrency.NewSession(etcd, concurrency.WithTTL(ttl)) })
		if err := errors.Join(work(shift, session), session.Close()); err != nil {
			log.Println(err)
		}
	}
}

// mutex adds to a total, one process at a time.
func mutex() bool {
	added := together(3, func(process int) (added int) {
		inSessions(5, func(shift context.Context, session *concurrency.Session) error {
			lock := concurrency.NewMutex(session, "locks/total")
			if err := lock.Lock(shift); err != nil {
				return err
			}
			total := readNumber("total")
			sleep(100)
			isDone, err := putIf(lock.IsOwner(), "total", strconv.Itoa(total+process+1))
			if isDone {
				added += process + 1
			}
			return errors.Join(err, lock.Unlock(ctx))
		})
		return added
	})
	return readNumber("total") >= added
}

// election has a leader that publishes its plan, with its term, until its session ends. No older term may follow.
func election() bool {
	return 0 == together(3, func(int) (overtaken int) {
		inSessions(6, func(shift context.Context, session *concurrency.Session) error {
			vote := concurrency.NewElection(session, "schedulers")
			if err := vote.Campaign(shift, "candidate"); err != nil {
				return err
			}
			leads := clientv3.Compare(clientv3.CreateRevision(vote.Key()), "=", vote.Rev())
			for hasWritten := false; shift.Err() == nil; hasWritten = true {
				select {
				case <-session.Done():
					return nil
				default:
				}
				if hasWritten && readNumber("plan") < int(vote.Rev()) {
					overtaken++
				}
				if isDone, err := putIf(leads, "plan", fmt.Sprint(vote.Rev())); !isDone {
					return err
				}
				sleep(200)
			}
			return vote.Resign(ctx)
		})
		return overtaken
	})
}

// cron runs the next batch if no other machine does, and notes its number.
func cron() bool {
	ran := together(3, func(int) (ran int) {
		inSessions(5, func(_ context.Context, session *concurrency.Session) error {
			lock := concurrency.NewMutex(session, "locks/batch")
			if err := lock.TryLock(ctx); err != nil {
				return err
			}
			last := readNumber("last-batch")
			sleep(100)
			isDone, err := putIf(lock.IsOwner(), "last-batch", strconv.Itoa(last+1))
			if isDone {
				ran++
			}
			return err
		})
		return ran
	})
	return readNumber("last-batch") >= ran
}
