// Checks lock histories with porcupine. Reads a JSON list of keys (see porcupine.py), and prints the verdict
// on each. The only argument is the time limit for one key, such as 20s.
package main

import (
	"encoding/json"
	"os"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// early is how early an expiration may appear, because timestamps are whole milliseconds.
const early = int64(2 * time.Millisecond)

type holder struct {
	Owner   string
	Version int64 // the fencing token, or 0 until a reply reveals it
}

// reply has no Status if the command's outcome is unknown.
type reply struct {
	Status  string
	Holders []holder // reported as holding the lock
	Left    *int     // the holds that remain after a release, if they were recorded
}

// mode is the type of a hold. The zero value is exclusive.
type mode struct {
	Shared  bool
	Limit   int
	Permits int
}

// command has its times in nanoseconds.
type command struct {
	mode
	Kind      string
	Owner     string
	Version   int64 // the VERSION argument, or 0
	Reentrant bool
	TTL       int64
	Invoked   int64
	Returned  int64
	Reply     reply
	Client    int
	// Place counts the commands of this client on this key, which keep their order. It is -1 for a command
	// with an unknown outcome, which may take effect at any time, or never.
	Place int
	// Last marks the final read, which follows all answered commands.
	Last bool
}

type hold struct {
	holder
	mode
	Count int
	Until int64 // the earliest time at which the hold can expire
	floor int64 // the highest fencing token before the grant, while Version is 0
}

// lock is the state of one key. States share their slices, so clone a slice before modifying it.
type lock struct {
	Holds   []hold // in the order of their grants
	Highest int64  // the highest known fencing token of this key
	now     int64  // no later command returns before this time
	done    []int  // how many commands of each client have taken effect
	over    bool   // whether the final read has happened
}

// find returns the index of the owner's hold, or -1.
func (l lock) find(owner string) int {
	return slices.IndexFunc(l.Holds, func(h hold) bool { return h.Owner == owner })
}

func (l lock) has(who holder) bool {
	return slices.ContainsFunc(l.Holds, func(h hold) bool { return h.holder == who })
}

func (l lock) with(at int, h hold) lock {
	l.Holds = slices.Clone(l.Holds)
	l.Holds[at] = h
	return l
}

func (l lock) without(at int) lock {
	l.Holds = slices.Delete(slices.Clone(l.Holds), at, at+1)
	return l
}

// admits reports whether a new hold is compatible with the current ones.
func (l lock) admits(m mode) bool {
	permits := m.Permits
	for _, h := range l.Holds {
		permits += h.Permits
		if !(m.Shared && h.Shared) && !(m.Limit == h.Limit && m.Limit > 0 && permits <= m.Limit) {
			return false
		}
	}
	return true
}

func (l lock) grant(c command, version int64) lock {
	h := hold{holder: holder{c.Owner, version}, mode: c.mode, Count: 1, Until: c.Invoked + c.TTL}
	if version == 0 {
		h.floor = l.Highest
	}
	l.Holds, l.Highest = append(slices.Clone(l.Holds), h), max(l.Highest, version)
	return l
}

// same ignores `done`, which follows from the commands that have taken effect.
func same(one, other any) bool {
	l, m := one.(lock), other.(lock)
	return slices.Equal(l.Holds, m.Holds) && l.Highest == m.Highest && l.now == m.now && l.over == m.over
}

// step returns every state that a command can lead to with the reply that it got.
func step(state, input, _ any) []any {
	l, c := state.(lock), input.(command)
	if l.over {
		return []any{l} // a command that is ordered after the final read never took effect
	}
	if c.Returned < l.now || (c.Place >= 0 && c.Place != l.done[c.Client]) {
		return nil
	}
	next := []any{}
	for _, before := range expirations(l, c) {
		before = reveal(before, c.Reply.Holders)
		status, after := run(before, c)
		if c.Reply.Status != "" && !matches(c, status, after) {
			continue
		}
		if c.Place < 0 && c.Reply.Status == "" && !c.Last && same(before, after) {
			continue // it can be ordered after the final read instead
		}
		next = append(next, advance(after, c))
	}
	return next
}

// expirations returns the states that the command may find, because any overdue hold may have expired.
func expirations(l lock, c command) []lock {
	found := []lock{l}
	for _, h := range l.Holds {
		if h.Until-early < c.Returned {
			for _, each := range found {
				each.now = max(each.now, h.Until-early)
				found = append(found, each.without(each.find(h.Owner)))
			}
		}
	}
	return found
}

// reveal fills in the fencing tokens that a reply is the first to report.
func reveal(l lock, holders []holder) lock {
	for _, who := range holders {
		if at := l.find(who.Owner); at >= 0 && l.Holds[at].Version == 0 && who.Version > l.Holds[at].floor {
			h := l.Holds[at]
			h.Version, h.floor = who.Version, 0
			l = l.with(at, h)
			l.Highest = max(l.Highest, who.Version)
		}
	}
	return l
}

// matches reports whether the command's reply has this status, and describes the state after the command.
func matches(c command, status string, after lock) bool {
	r := c.Reply
	if r.Status != status || (status == "info" && len(r.Holders) != len(after.Holds)) {
		return false
	}
	left := 0
	if at := after.find(c.Owner); at >= 0 {
		left = after.Holds[at].Count
	}
	isMissing := func(who holder) bool { return !after.has(who) }
	return (r.Left == nil || *r.Left == left) && !slices.ContainsFunc(r.Holders, isMissing)
}

// run applies a command, and returns the status of its reply.
func run(l lock, c command) (string, lock) {
	free, at := len(l.Holds) == 0, l.find(c.Owner)
	switch {
	case c.Kind == "GET" && free:
		return "nil", l
	case c.Kind == "GET":
		return "info", l
	case c.Kind == "KEEP" && l.has(holder{c.Owner, c.Version}):
		return "kept", l
	case c.Kind == "KEEP":
		return "lost", l
	case c.Kind == "SET NX" && free:
		return "set", l.grant(c, 0)
	case c.Kind == "SET NX":
		return "not set", l
	case c.Kind == "ACQUIRE" && at < 0:
		return acquire(l, c)
	case c.Kind == "BREAK" && !free:
		l.Holds = nil
		return "broken", l
	case at >= 0:
		return runAsHolder(l, c, at)
	case c.Kind == "DELETE" || c.Kind == "EXTEND" || c.Kind == "LOOK":
		return "nothing", l
	case free:
		return "NOTHELD", l
	}
	return "NOTOWNER", l
}

// acquire applies an acquire by an owner without a hold.
func acquire(l lock, c command) (string, lock) {
	switch {
	// The model has no queue, and a waiter can keep out a request that is compatible with the holders.
	case !l.admits(c.mode) || c.Reply.Status == "held":
		return "held", l
	case c.Reply.Status != "granted":
		return "granted", l.grant(c, 0)
	case c.Reply.Holders[0].Version <= l.Highest:
		return "granted with a higher token", l
	}
	return "granted", l.grant(c, c.Reply.Holders[0].Version)
}

// runAsHolder applies a command whose owner has the hold at this index.
func runAsHolder(l lock, c command, at int) (string, lock) {
	h := l.Holds[at]
	if c.Version != 0 && c.Version != h.Version {
		return "STALE", l
	}
	switch c.Kind {
	case "ACQUIRE":
		h.Until = max(h.Until, c.Invoked+c.TTL)
		if c.Reentrant {
			h.Count++
		}
		return "granted", l.with(at, h)
	case "RELEASE":
		if h.Count--; h.Count > 0 {
			return "released", l.with(at, h)
		}
		return "released", l.without(at)
	case "RENEW":
		h.Until = c.Invoked + c.TTL
		return "renewed", l.with(at, h)
	case "EXTEND":
		h.Until = c.Invoked + c.TTL
		return "there", l.with(at, h)
	case "LOOK":
		return "there", l
	case "DELETE":
		return "deleted", l.without(at)
	}
	panic(c.Kind)
}

// advance records that the command has taken effect, and clears the times that cannot affect later commands.
func advance(l lock, c command) lock {
	if c.Place >= 0 {
		l.done = slices.Clone(l.done)
		l.done[c.Client]++
	}
	for at, h := range l.Holds {
		if h.Until != 0 && h.Until-early <= c.Invoked {
			h.Until = 0
			l = l.with(at, h)
		}
	}
	if l.now <= c.Invoked {
		l.now = 0
	}
	l.over = c.Last
	return l
}

func check(before lock, clients int, commands []command, timeout time.Duration) porcupine.CheckResult {
	before.done = make([]int, clients)
	model := porcupine.NondeterministicModel{
		Init:  func() []any { return []any{before} },
		Step:  step,
		Equal: same,
	}
	history := []porcupine.Operation{}
	for _, c := range commands {
		history = append(history, porcupine.Operation{
			ClientId: c.Client, Input: c, Call: c.Invoked, Return: c.Returned,
		})
	}
	return porcupine.CheckOperationsTimeout(model.ToModel(), history, timeout)
}

func main() {
	timeout, err := time.ParseDuration(os.Args[1])
	if err != nil {
		panic(err)
	}
	var keys []struct {
		Key      string
		Before   lock
		Clients  int
		Commands []command
	}
	if err := json.NewDecoder(os.Stdin).Decode(&keys); err != nil {
		panic(err)
	}
	verdicts := map[string]porcupine.CheckResult{}
	for _, each := range keys {
		verdicts[each.Key] = check(each.Before, each.Clients, each.Commands, timeout)
	}
	if err := json.NewEncoder(os.Stdout).Encode(verdicts); err != nil {
		panic(err)
	}
}
