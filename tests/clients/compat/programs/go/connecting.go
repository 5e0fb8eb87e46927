package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"os"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
)

// connectGoRedis makes a client of the kind that is asked for.
func connectGoRedis(way string, addresses []string) redis.UniversalClient {
	encryption := readTLS()
	user, password := os.Getenv("COMPAT_USER"), os.Getenv("COMPAT_PASSWORD")
	db, _ := strconv.Atoi(os.Getenv("COMPAT_DB")) // 0 if unset
	switch way {
	case "cluster":
		// docs/lock-libraries.md explains the interval.
		return redis.NewClusterClient(&redis.ClusterOptions{
			Addrs: addresses, TLSConfig: encryption, ClusterStateReloadInterval: 2 * time.Second,
			Username: user, Password: password,
		})
	case "sentinel":
		return redis.NewFailoverClient(&redis.FailoverOptions{
			MasterName: "resplock", SentinelAddrs: addresses, TLSConfig: encryption,
			Username: user, Password: password, DB: db, SentinelUsername: user, SentinelPassword: password,
		})
	default:
		return redis.NewClient(&redis.Options{
			Addr: addresses[0], TLSConfig: encryption, Username: user, Password: password, DB: db,
		})
	}
}

// readTLS reads the files that COMPAT_RUN names; nil without TLS.
func readTLS() *tls.Config {
	var run struct {
		TLS *struct{ CA, Cert, Key string }
	}
	if json.Unmarshal([]byte(os.Getenv("COMPAT_RUN")), &run) != nil || run.TLS == nil {
		return nil
	}
	authority, err := os.ReadFile(run.TLS.CA)
	if err != nil {
		panic(err)
	}
	known := x509.NewCertPool()
	known.AppendCertsFromPEM(authority)
	if run.TLS.Cert == "" {
		return &tls.Config{RootCAs: known}
	}
	own, err := tls.LoadX509KeyPair(run.TLS.Cert, run.TLS.Key)
	if err != nil {
		panic(err)
	}
	return &tls.Config{Certificates: []tls.Certificate{own}, RootCAs: known}
}
