// redisc, the cluster client for redigo. Its `Refresh` asks only the masters that it knows, so a new
// `Cluster` replaces one that has failed.

package main

import (
	"log"

	"github.com/gomodule/redigo/redis"
	"github.com/mna/redisc"
)

func connect() *redisc.Cluster {
	cluster := &redisc.Cluster{
		StartupNodes: nodes(),
		DialOptions:  []redis.DialOption{redis.DialPassword("secret")},
	}
	if err := cluster.Refresh(); err != nil {
		log.Print(err)
	}
	return cluster
}

func main() {
	cluster := connect()
	run("redisc:", func() redis.Conn { return cluster.Get() }, func() {
		cluster.Close()
		cluster = connect()
	})
}
