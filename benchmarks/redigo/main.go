// A driver for `harness run --driver`, see docs/guides/drivers.md: performs commands through redigo, set up
// as its documentation shows.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/FZambia/sentinel"
	"github.com/gomodule/redigo/redis"
	"github.com/mna/redisc"
)

var login = []redis.DialOption{
	redis.DialUsername(os.Getenv("REDIS_USERNAME")), redis.DialPassword(os.Getenv("REDIS_PASSWORD")),
}

func pool(dial func() (redis.Conn, error)) *redis.Pool {
	return &redis.Pool{MaxIdle: 10, IdleTimeout: 4 * time.Minute, Dial: dial}
}

// connect returns a function that returns a connection to the servers that the environment names.
func connect() func() (redis.Conn, error) {
	if nodes := os.Getenv("REDIS_CLUSTER_NODES"); nodes != "" {
		cluster := &redisc.Cluster{
			StartupNodes: strings.Split(nodes, ","),
			DialOptions:  login,
			CreatePool: func(at string, options ...redis.DialOption) (*redis.Pool, error) {
				return pool(func() (redis.Conn, error) { return redis.Dial("tcp", at, options...) }), nil
			},
		}
		if err := cluster.Refresh(); err != nil {
			log.Fatal(err)
		}
		return func() (redis.Conn, error) {
			return redisc.RetryConn(cluster.Get(), 3, 100*time.Millisecond)
		}
	}
	found := pool(func() (redis.Conn, error) { return redis.DialURL(os.Getenv("REDIS_URL")) })
	if sentinels := os.Getenv("REDIS_SENTINELS"); sentinels != "" {
		watching := &sentinel.Sentinel{
			Addrs:      strings.Split(sentinels, ","),
			MasterName: os.Getenv("REDIS_SENTINEL_MASTER"),
			Dial: func(at string) (redis.Conn, error) {
				limit := 500 * time.Millisecond
				return redis.Dial("tcp", at, redis.DialConnectTimeout(limit), redis.DialReadTimeout(limit))
			},
		}
		found = pool(func() (redis.Conn, error) {
			at, err := watching.MasterAddr()
			if err != nil {
				return nil, err
			}
			return redis.Dial("tcp", at, login...)
		})
		found.TestOnBorrow = func(c redis.Conn, _ time.Time) error {
			if !sentinel.TestRole(c, "master") {
				return errors.New("this server is no primary")
			}
			return nil
		}
	}
	return func() (redis.Conn, error) { return found.Get(), nil }
}

func perform(connection func() (redis.Conn, error), words []any) (any, error) {
	c, err := connection()
	if err != nil {
		return nil, err
	}
	defer c.Close()
	value, err := c.Do(words[0].(string), words[1:]...)
	if text, ok := value.([]byte); ok {
		value = string(text)
	}
	return value, err
}

func main() {
	if os.Getenv("REDIS_URL") == "" {
		log.Fatal("REDIS_URL is not set")
	}
	connection := connect()
	answers := json.NewEncoder(os.Stdout)
	var one sync.Mutex // answer at a time
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var asked struct {
			ID      int
			Command []any
		}
		if err := json.Unmarshal(lines.Bytes(), &asked); err != nil {
			log.Fatal(err)
		}
		go func() {
			value, err := perform(connection, asked.Command)
			told := map[string]any{"id": asked.ID, "value": value}
			if err != nil {
				told = map[string]any{"id": asked.ID, "error": err.Error()}
			}
			one.Lock()
			defer one.Unlock()
			answers.Encode(told)
		}()
	}
}
