// The two modes that `clients.rs` describes, for redigo. A job stays in its list until it is done.

package main

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"
)

func nodes() (addresses []string) {
	for _, port := range strings.Fields(os.Getenv("PORTS")) {
		addresses = append(addresses, "127.0.0.1:"+port)
	}
	return addresses
}

func doJob(conn redis.Conn, queue string) error {
	number, err := redis.String(conn.Do("BRPOPLPUSH", queue, queue, 0))
	if err != nil {
		return err
	}
	done, err := os.OpenFile(os.Getenv("DONE"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		log.Fatal(err)
	}
	defer done.Close()
	fmt.Fprintln(done, number)
	_, err = conn.Do("LREM", queue, 0, number)
	return err
}

// run calls `get` for the connection of each step, and `failed` after each failure. The names of its
// lists begin with `prefix`.
func run(prefix string, get func() redis.Conn, failed func()) {
	attempt := func(step func(redis.Conn) error) string {
		conn := get()
		err := step(conn)
		conn.Close()
		if err == nil {
			return "ok"
		}
		log.Print(err)
		time.Sleep(100 * time.Millisecond)
		failed()
		return "failed"
	}
	for os.Args[1] == "work" {
		attempt(func(conn redis.Conn) error { return doJob(conn, prefix+os.Args[2]) })
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		queue, number, _ := strings.Cut(lines.Text(), " ")
		fmt.Println(attempt(func(conn redis.Conn) error {
			_, err := conn.Do("LPUSH", prefix+queue, number)
			return err
		}))
	}
}
