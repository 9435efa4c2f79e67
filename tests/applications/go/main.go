// Applications of etcd with the official client, each with a twin that makes one mistake.
//
//	patterns --list            the programs, with the rule that finds each twin; "?" where it can only ask
//	patterns NAME [--mistake]  runs one; exit code 1 if it notices harm
package main

import (
	"fmt"
	"os"
	"slices"
)

// A program reports whether all is well at its end.
type program struct {
	name, rule string
	run        func() bool
}

var programs = []program{
	{"stm-stock", "lost-update", stmStock},
	{"stm-bank", "lost-update", stmBank},
	{"guaranteed-update", "lost-update", guaranteedUpdate},
	{"semaphore", "lost-update", semaphore},
	{"mutex", "write-after-lost-lock", mutex},
	{"election", "write-after-lost-lock", election},
	{"cron", "write-after-lost-lock", cron},
	{"informer", "missed-events", informer},
	{"syncer", "missed-events", syncer},
	{"cache", "missed-events", cache},
	{"discovery", "lease-ran-out?", discovery},
	{"node-lease", "lease-ran-out", nodeLease},
	{"queue", "doubled-write?", queue},
	{"audit-log", "doubled-write?", auditLog},
	{"defaults", "doubled-write", defaults},
}

// mistake selects the twin.
var mistake = slices.Contains(os.Args, "--mistake")

func main() {
	for _, program := range programs {
		switch {
		case slices.Contains(os.Args, "--list"):
			fmt.Println(program.name, program.rule)
		case slices.Contains(os.Args, program.name):
			connect()
			if !program.run() {
				fmt.Println("harm was done")
				os.Exit(1)
			}
			fmt.Println("all is well")
			return
		}
	}
	if !slices.Contains(os.Args, "--list") {
		fmt.Fprintln(os.Stderr, "usage: patterns --list | NAME [--mistake]")
		os.Exit(2)
	}
}
