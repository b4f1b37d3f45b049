package main

import (
	"context"
	"time"
)

const (
	kib = 1 << 10
	mib = 1 << 20
)

// talkWithin is how long anything may take beyond the time that it is measured.
const talkWithin = 30 * time.Second

// warmUp is for how long a workload is done before it is measured for d: pools,
// buffers and TCP's windows grow in it.
func warmUp(d time.Duration) time.Duration { return d / 8 }

// A pair is two processes that talk, and what they need for it.
type pair struct {
	from, to *process // from dials
	all      crowd
}

func (p *pair) stop() { p.all.stop() }

// startPair starts two processes that are connected; three for NATS, whose users
// have its server in a process of its own.
func startPair(ctx context.Context, kind string) (p *pair, err error) {
	n := 2
	if kind == kindNATS {
		n = 3
	}
	all, err := startCrowd(ctx, n)
	if err != nil {
		return nil, err
	}
	p = &pair{from: all[0], to: all[1], all: all}
	defer func() {
		if err != nil {
			p.stop()
		}
	}()
	at := TalkArgs{Kind: kind}
	if kind == kindNATS {
		if err := all[2].call("Talk.Serve", false, &at.Addr); err != nil {
			return nil, err
		}
	}
	if err := p.to.call("Talk.Listen", at, &at.Addr); err != nil {
		return nil, err
	}
	return p, p.from.call("Talk.Dial", at, new(nothing))
}

// usage is what each process has used: from, to, and further ones.
func (p *pair) usage() ([]Usage, error) {
	all := make([]Usage, len(p.all))
	err := p.all.begin("Talk.Usage", none, func(i int) any { return &all[i] })()
	return all, err
}

// cpuSince is what all processes have used since before.
func cpuSince(before, after []Usage) (sum time.Duration) {
	for i := range before {
		sum += after[i].CPU - before[i].CPU
	}
	return sum
}
