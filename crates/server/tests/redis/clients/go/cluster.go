// Writes through the cluster client of go-redis, which knows one address, until its input ends. See README.md.
package main

import (
	"fmt"
	"io"
	"log"
	"os"
	"sync/atomic"
	"time"

	"gopkg.in/redis.v5"
)

func main() {
	options, err := redis.ParseURL(os.Getenv("REDIS_URL"))
	if err != nil {
		log.Fatal(err)
	}
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{options.Addr}, Password: options.Password})
	var hasEnded atomic.Bool
	go func() {
		io.ReadAll(os.Stdin)
		hasEnded.Store(true)
	}()
	var acknowledged []string
	for number := 0; !hasEnded.Load(); number++ {
		key := fmt.Sprint("go:", number)
		if err := client.Set(key, "v", 0).Err(); err != nil {
			log.Println("go-redis", err)
		} else {
			acknowledged = append(acknowledged, key)
			fmt.Println("done")
		}
		time.Sleep(20 * time.Millisecond)
	}
	for _, key := range acknowledged {
		if value, err := client.Get(key).Result(); value != "v" {
			log.Fatal(key, " is lost: ", err)
		}
	}
}
