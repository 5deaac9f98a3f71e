// redigo, with a pool that asks the sentinels before it dials.

package main

import (
	"os"

	"github.com/FZambia/sentinel"
	"github.com/gomodule/redigo/redis"
)

func main() {
	sentinels := &sentinel.Sentinel{
		Addrs:      nodes(),
		MasterName: "mymaster",
		Dial: func(address string) (redis.Conn, error) {
			return redis.Dial("tcp", address, redis.DialPassword(os.Getenv("SENTINEL_PASSWORD")))
		},
	}
	pool := &redis.Pool{
		MaxIdle: 1,
		Dial: func() (redis.Conn, error) {
			master, err := sentinels.MasterAddr()
			if err != nil {
				return nil, err
			}
			return redis.Dial("tcp", master, redis.DialPassword("secret"), redis.DialDatabase(9))
		},
	}
	run("redigo:", pool.Get, func() {})
}
