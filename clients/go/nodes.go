package punctual

import (
	"math/rand"
	"sync"
	"time"
)

// nodes chooses the node for the next request: the leader if it is listed and reachable, else any node that responds.
// Only listed servers are contacted, because the address that a leader advertises may bypass a proxy.
type nodes struct {
	servers []string

	mu      sync.Mutex
	at      int
	avoided map[int]avoidance
	// A leader may be listed under another URL than it advertises. It is then one of the servers that did not forward.
	leader    string
	followers map[int]bool
}

type avoidance struct {
	until  time.Time
	length time.Duration
}

func (n *nodes) current() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.at
}

// responded takes the X-Leader header, which a node adds when it forwarded the request.
func (n *nodes) responded(node int, leader string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.avoided, node)
	if leader == "" || node != n.at {
		return
	}
	if leader != n.leader {
		n.leader, n.followers = leader, map[int]bool{}
	}
	n.followers[node] = true
	for i, server := range n.servers {
		isUsable := !n.avoided[i].until.After(time.Now())
		if server == leader {
			if n.at = node; isUsable {
				n.at = i
			}
			return
		}
		if n.at == node && isUsable && !n.followers[i] {
			n.at = i
		}
	}
}

func (n *nodes) failed(node int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if before, now := n.avoided[node], time.Now(); !before.until.After(now) {
		length := least(or(2*before.length, 5*time.Second), 10*time.Minute)
		n.avoided[node] = avoidance{now.Add(length), length}
	}
	if n.at == node { // unless another goroutine has moved on already
		n.at = (node + 1) % len(n.servers)
	}
}

// backoff counts failures. Its pauses are what the server asks for, else 100 ms doubling up to 10 s, with jitter.
type backoff int

func (b *backoff) next(asked time.Duration) time.Duration {
	grown := least(100*time.Millisecond<<least(*b, 8), 10*time.Second)
	*b++
	// Before Go 1.20 the global source has the same seed in every process.
	jitter := rand.New(rand.NewSource(time.Now().UnixNano())).Float64()
	if asked > 0 {
		return least(asked+time.Duration(jitter*float64(asked)/10), 10*time.Second)
	}
	return grown/2 + time.Duration(jitter*float64(grown)/2)
}
