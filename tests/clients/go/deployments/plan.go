package main

import "math/rand/v2"

// A plan is all that a seed decides. Zero means no limit, or none.
type plan struct {
	Machines   []machine
	HasLearner bool
	// The one-way delay of each connection between members, in milliseconds.
	PeerDelayMs int
	// A process that spins beside the members.
	HasNeighbour bool
	// "direct", "proxy" (all clients behind one grpc-proxy) or "certificate" (all share one client certificate).
	Access string

	// The data before the clients begin: so many puts, which cycle through so many keys.
	Puts, Keys, ValueBytes int
	// The numbers of clients of each kind.
	Writers, BatchWriters, Pagers, Listers, SlowReaders, Watchers, StalledWatchers, Leases int
	Compacts                                                                               bool
}

// The learner is the last machine.
type machine struct{ MemoryMiB, VolumeMiB, CPUPercent int }

func draw(seed uint64) plan {
	random := rand.New(rand.NewPCG(seed, 0))
	pick := func(among ...int) int { return among[random.IntN(len(among))] }
	drawMachine := func() machine {
		return machine{pick(0, 0, 96, 128, 256, 512), pick(0, 0, 0, 320, 640), pick(0, 0, 0, 25, 50)}
	}
	p := plan{
		HasLearner:   pick(0, 0, 0, 1) == 1,
		PeerDelayMs:  pick(0, 0, 0, 5, 25),
		HasNeighbour: pick(0, 0, 0, 1) == 1,
		Access:       []string{"direct", "direct", "proxy", "certificate"}[random.IntN(4)],
		Writers:      pick(0, 8, 64, 600),
		BatchWriters: pick(0, 0, 2, 16),
		Pagers:       pick(0, 0, 2, 12),
		Listers:      pick(0, 0, 1, 8),
		SlowReaders:  pick(0, 0, 0, 6),
		Watchers:     pick(0, 4, 40),
		Leases:       pick(0, 0, 200),
		Compacts:     pick(0, 1) == 1,
	}
	p.StalledWatchers = pick(0, 0, 0, 30)
	shapes := [][3]int{{2_000, 2_000, 500}, {60_000, 60_000, 16}, {100_000, 500, 64}, {4_000, 4_000, 6_000}, {600, 600, 100_000}}
	shape := shapes[random.IntN(len(shapes))]
	p.Puts, p.Keys, p.ValueBytes = shape[0], shape[1], shape[2]

	members, common, areEqual := pick(1, 3, 3), drawMachine(), pick(0, 1) == 1
	if p.HasLearner {
		members++
	}
	for range members {
		if !areEqual {
			common = drawMachine()
		}
		p.Machines = append(p.Machines, common)
	}
	return p
}

func (p plan) voters() int {
	if p.HasLearner {
		return len(p.Machines) - 1
	}
	return len(p.Machines)
}
