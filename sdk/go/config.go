package resplock

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Config configures a [Client]. Only URLs is required.
type Config struct {
	// URLs lists the nodes of one cluster, as redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], or with
	// rediss:// for TLS. As in Redis clients, the default port is 6379, not resplock's 7379. If a host name has
	// several addresses, each counts as a node. A redirect never leads to an address that is not listed.
	URLs []string
	// TLS configures rediss:// connections. By default, the system's CAs verify the server. Sessions are
	// resumed, through ClientSessionCache if it is set. To change a client certificate, use
	// GetClientCertificate: a resumed session keeps its certificate until the server rejects the login.
	TLS *tls.Config
	// Name identifies this client in LOCK.GET, the lock history and [HeldError]. Default: PROGRAM@HOST.
	Name string
	// RetryTimeout is how long to retry without a connection or a leader, before an acquire or a release
	// fails with [ErrUnavailable]. Default: 10 seconds.
	RetryTimeout time.Duration
	// Credentials returns the login for each new connection, in place of the URL's. An empty user means
	// "default". It may be called concurrently, and must return when ctx ends. An error or a panic fails
	// that connection, which is retried.
	Credentials func(ctx context.Context) (user, password string, err error)
	// Logger gets warnings about failovers and failed renewals, at most one of each per 10 seconds.
	// Their attributes are node or lock, error, and suppressed, which counts the skipped ones.
	// Default: no logging.
	Logger *slog.Logger
}

// Options configures one acquisition. A nil *Options selects an exclusive lock with the defaults.
type Options struct {
	// TTL is how long the lock outlives its last renewal: 100 ms to 24 hours. Default: 30 seconds.
	TTL time.Duration
	// Wait limits the time in the queue, after which the error is [ErrHeld]. Default: no limit, except with MinHold.
	Wait time.Duration
	// Priority orders the queue, highest first: -1000 to 1000.
	Priority int
	// Shared admits other shared holders, as in a read lock.
	Shared bool
	// Limit makes the lock a semaphore with this many permits.
	Limit int
	// Permits is how many of the semaphore's permits to take. Default: 1.
	Permits int
	// Slot requests a unique number below Limit. See [Lock.Slot].
	Slot bool
	// LockDelay is how long the lock stays unavailable if it ends without a release.
	LockDelay time.Duration
	// MinHold is the minimum hold time: the lock is not granted again until this long after the grant.
	// A waiter would run the job again, so unless Wait is set, a lock that is taken fails with [ErrHeld].
	MinHold time.Duration
	// Metadata is stored with the lock, for LOCK.GET and LOCK.LIST.
	Metadata map[string]string
}

const (
	defaultTTL = 30 * time.Second
	minTTL     = 100 * time.Millisecond
)

// args returns the options of LOCK.ACQUIRE, except WAIT. The server checks their ranges and combinations.
func (o *Options) args() ([]string, error) {
	switch {
	case o.TTL < minTTL:
		return nil, fmt.Errorf("Options.TTL must be at least %v, got %v", minTTL, o.TTL)
	case min(o.Wait, o.LockDelay, o.MinHold) < 0:
		return nil, errors.New("Options.Wait, LockDelay and MinHold must not be negative")
	case o.Limit == 0 && (o.Permits != 0 || o.Slot):
		return nil, errors.New("Options.Permits and Slot require Limit")
	}
	args := []string{"TTL", milliseconds(o.TTL)}
	add := func(isSet bool, words ...string) {
		if isSet {
			args = append(args, words...)
		}
	}
	add(o.Priority != 0, "PRIORITY", strconv.Itoa(o.Priority))
	add(o.Shared, "SHARED")
	add(o.Limit != 0, "LIMIT", strconv.Itoa(o.Limit))
	add(o.Permits != 0, "PERMITS", strconv.Itoa(o.Permits))
	add(o.Slot, "SLOT")
	add(o.LockDelay != 0, "DELAY", milliseconds(o.LockDelay))
	add(o.MinHold != 0, "ATLEAST", milliseconds(o.MinHold))
	add(len(o.Metadata) > 0, "META", strconv.Itoa(len(o.Metadata)))
	for _, name := range slices.Sorted(maps.Keys(o.Metadata)) { // a retry must repeat the same command
		args = append(args, name, o.Metadata[name])
	}
	return args, nil
}

// milliseconds rounds up, so that the server never uses a shorter time than the client.
func milliseconds(d time.Duration) string {
	return strconv.FormatInt((d-1).Milliseconds()+1, 10)
}

// node is a parsed URL.
type node struct {
	address     string
	database    string
	tls         *tls.Config // nil for plain TCP
	host        *host
	clientName  string
	login       *url.Userinfo
	credentials func(context.Context) (user, password string, err error) // overrides login
}

// hello returns the first command of a new connection. Unlike CLIENT SETNAME, it needs no permission.
func (n node) hello(ctx context.Context) ([]string, error) {
	login := n.login
	if n.credentials != nil {
		user, password, err := n.credentials(ctx)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", errCredentials, err)
		}
		login = url.UserPassword(user, password)
	}
	if login == nil {
		return []string{"HELLO", "3", "SETNAME", n.clientName, "ASYNCWAIT"}, nil
	}
	password, _ := login.Password()
	return []string{"HELLO", "3", "AUTH", cmp.Or(login.Username(), "default"), password, "SETNAME", n.clientName, "ASYNCWAIT"}, nil
}

// explain adds the likely cause to a failed connect or login. redis-cli reads redis://WORD@HOST as a password, so
// the user name may be a secret, and is not quoted.
func (n node) explain(err error) error {
	if strings.Contains(n.address, ",") { // New accepts such a host, because the other URLs may work
		return fmt.Errorf("%w; %w", err, errList)
	}
	if hasCode(err, "ERR") && !isConnectionLimit(err) {
		return &ServerError{Code: "ERR", Message: n.address + " rejected HELLO 3 ASYNCWAIT: " + err.(*ServerError).Message + versionHint}
	}
	if _, hasColon := n.login.Password(); hasColon || n.login.Username() == "" || n.credentials != nil || !hasCode(err, "WRONGPASS") {
		return err
	}
	const hint = " The URL has a user name but no password; if that is the password, a colon is missing: redis://:PASSWORD@host"
	return &ServerError{Code: "WRONGPASS", Message: err.(*ServerError).Message + hint}
}

const versionHint = "; the client needs resplock 0.12.0 or later"

var errList = errors.New("the URL seems to be a list of several; give each node its own element of Config.URLs")

// listPattern matches a second URL, or a comma among the hosts. It only explains an error, because a password may
// look the same.
var listPattern = regexp.MustCompile(`(?i)[,\s]rediss?://|,[^@]*$`)

// parseURL never quotes the URL in an error, because it may contain a password.
func parseURL(text, name string, tlsConfig *tls.Config) (node, error) {
	u, err := url.Parse(strings.TrimSpace(text))
	invalid := func(problem string) (node, error) {
		if listPattern.MatchString(text) {
			return node{}, errList
		}
		return node{}, errors.New(problem)
	}
	if errors.As(err, new(url.EscapeError)) {
		return invalid("invalid percent-encoding; write a % in the user or password as %25")
	}
	if err != nil || u.Scheme != "redis" && u.Scheme != "rediss" || u.Hostname() == "" || u.RawQuery+u.Fragment != "" {
		return invalid("expected redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], with the user and password percent-encoded")
	}
	port := cmp.Or(u.Port(), "6379")
	n := node{
		address:    net.JoinHostPort(u.Hostname(), port),
		database:   cmp.Or(strings.TrimPrefix(u.Path, "/"), "0"),
		host:       &host{name: u.Hostname(), port: port, lookup: lookUpIP},
		clientName: name,
		login:      u.User,
	}
	if _, err := strconv.ParseUint(n.database, 10, 16); err != nil {
		return invalid("the path must be a database number")
	}
	if u.Scheme == "rediss" {
		n.tls = cmp.Or(tlsConfig.Clone(), &tls.Config{})
		n.tls.ServerName = cmp.Or(n.tls.ServerName, u.Hostname())
		if n.tls.ClientSessionCache == nil {
			n.tls.ClientSessionCache = tls.NewLRUClientSessionCache(1) // a resumed handshake costs less CPU time
		}
	} else if tlsConfig != nil {
		return node{}, errors.New("the scheme must be rediss:// if Config.TLS is set")
	}
	return n, nil
}

// clientName returns the name, or the default, with only the characters and length that the server keeps.
func clientName(name string) string {
	if name == "" {
		host, _ := os.Hostname()
		program, _ := os.Executable()
		name = filepath.Base(program) + "@" + host
	}
	name = strings.Map(func(r rune) rune {
		if r < '!' || r > '~' {
			return '_'
		}
		return r
	}, name)
	return name[:min(len(name), 64)]
}
