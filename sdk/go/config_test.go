package resplock

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"testing"
	"time"
)

func TestURLSelectsCredentialsDatabaseAndTLS(t *testing.T) {
	n, err := parseURL("rediss://app:p%40ss@[::1]:7380/2", "me", nil)
	ExpectError(t, err, nil)
	Expect(t, "address", n.address, "[::1]:7380")
	Expect(t, "server name", n.tls.ServerName, "::1")
	Expect(t, "database", n.database, "2")
	hello, _ := n.hello(t.Context())
	Expect(t, "login", hello, []string{"HELLO", "3", "AUTH", "app", "p@ss", "SETNAME", "me", "ASYNCWAIT"})
}

func TestWhitespaceAroundURLIsIgnored(t *testing.T) {
	for _, text := range []string{"redis://locks:7379 ", " redis://locks:7379/0\r\n"} {
		n, err := parseURL(text, "me", nil)
		ExpectError(t, err, nil)
		Expect(t, "address and database", n.address+"/"+n.database, "locks:7379/0")
	}
}

func TestBarePercentSignInPasswordIsExplained(t *testing.T) {
	_, err := New(Config{URLs: []string{"redis://:100%secret@localhost"}})
	if err == nil || !strings.Contains(err.Error(), "%25") || strings.Contains(err.Error(), "%se") {
		t.Fatal(err)
	}
}

func TestInvalidConfigIsRejectedWithoutQuotingPassword(t *testing.T) {
	for _, config := range []Config{
		{},
		{URLs: []string{"localhost:7379"}},
		{URLs: []string{"http://:secret@localhost"}},
		{URLs: []string{"redis://:secret@"}},
		{URLs: []string{"redis://:secret%@localhost"}},
		{URLs: []string{"redis://localhost/secret"}},
		{URLs: []string{"redis://localhost?password=secret"}},
		{URLs: []string{"redis://localhost/1", "redis://localhost/2"}},
		{URLs: []string{"redis://localhost"}, TLS: &tls.Config{}},
		{URLs: []string{"redis://localhost"}, RetryTimeout: -1},
	} {
		if _, err := New(config); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%v: got %v", config, err)
		}
	}
}

func TestListInOneURLIsExplained(t *testing.T) {
	for _, text := range []string{
		"redis://a:1,redis://b:2", "redis://a,redis://b", "rediss://:secret@a:1/0, rediss://:secret@b:2/0",
		"redis://:secret@a:1 redis://:secret@b:2", "redis://a:1,b",
	} {
		if _, err := New(Config{URLs: []string{text}}); !errors.Is(err, errList) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v", text, err)
		}
	}
}

func TestListOfHostsIsExplainedWhenItsLookupFails(t *testing.T) {
	client := Connect(t, Config{URLs: []string{"redis://a,b:7379"}, RetryTimeout: time.Millisecond})
	client.nodes[0].host.lookup = func(context.Context, string) ([]net.IPAddr, error) { return nil, errors.New("no such host") }
	_, err := client.Acquire(t.Context(), "k", nil)
	ExpectError(t, err, ErrUnavailable)
	Expect(t, "explained", errors.Is(err, errList), true)
}

func TestPasswordMayLookLikeList(t *testing.T) {
	for text, want := range map[string]string{"redis://:a,b@h": "a,b", "redis://:a,redis:%2F%2Fb@h": "a,redis://b"} {
		n, err := parseURL(text, "me", nil)
		ExpectError(t, err, nil)
		password, _ := n.login.Password()
		Expect(t, "password", password, want)
	}
}

func TestInvalidOptionsAreRejectedBeforeConnecting(t *testing.T) {
	node := startFake(t, nil)
	for _, options := range []Options{{TTL: 30}, {TTL: -time.Second}, {Wait: -1}, {MinHold: -1}, {Slot: true}, {Permits: 2}} {
		if _, err := clientOf(t, node).Acquire(t.Context(), "k", &options); err == nil || !strings.Contains(err.Error(), "Options.") {
			t.Errorf("%+v: got %v", options, err)
		}
	}
	Expect(t, "commands", len(node.received("")), 0)
}

func TestOptionsBecomeArgumentsRoundedUp(t *testing.T) {
	args, _ := (&Options{
		TTL: time.Second + 1, Priority: -2, Limit: 5, Permits: 3, LockDelay: 1, MinHold: time.Minute,
		Metadata: map[string]string{"b": "2", "a": "1"},
	}).args()
	Expect(t, "arguments", strings.Join(args, " "), "TTL 1001 PRIORITY -2 LIMIT 5 PERMITS 3 DELAY 1 ATLEAST 60000 META 2 a 1 b 2")
}

func TestClientNameHasOnlyCharactersThatServerAccepts(t *testing.T) {
	Expect(t, "name", clientName("my app\né"), "my_app__")
	Expect(t, "length", len(clientName(strings.Repeat("x", 2000))), 64)
}

func FuzzReadValueDoesNotPanic(f *testing.F) {
	for _, seed := range []string{granted, held, "\n", "$-1\r\n", "$99999999999\r\n", "%1\r\n*0\r\n_\r\n", strings.Repeat("*1\r\n", 99)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, input string) {
		value, _ := readValue(bufio.NewReader(strings.NewReader(input)), 0)
		message, _ := value.(push)
		new(watchedLocks).handlePush(nil, message)
		new(waitRoute).handlePush(nil, message)
		newHeldError(value)
	})
}
