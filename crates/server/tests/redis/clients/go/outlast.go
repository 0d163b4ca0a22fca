// Writes, subscribes and works off a queue with go-redis, until it is killed. See README.md.
package main

import (
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"gopkg.in/redis.v5"
)

const name = "go-redis"

func connect(timeout time.Duration) *redis.Client {
	if url := os.Getenv("REDIS_URL"); url != "" {
		options, err := redis.ParseURL(url)
		if err != nil {
			log.Fatal(err)
		}
		return redis.NewClient(options)
	}
	return redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName:    "mymaster",
		SentinelAddrs: strings.Split(os.Getenv("REDIS_SENTINELS"), ","),
		Password:      os.Getenv("REDIS_PASSWORD"),
		ReadTimeout:   timeout,
	})
}

func repeat(event string, step func() error) {
	for ; ; time.Sleep(50 * time.Millisecond) {
		if err := step(); err != nil {
			fmt.Println(event, err)
		}
	}
}

func main() {
	// Zero selects the default.
	var timeout time.Duration
	if os.Getenv("REDIS_TIMEOUTS") != "" {
		timeout = time.Second
	}
	client := connect(timeout)
	go repeat("disturbed", func() error {
		subscriber, err := client.Subscribe(name)
		if err == nil {
			defer subscriber.Close()
		}
		for err == nil {
			var received interface{}
			received, err = subscriber.ReceiveTimeout(2 * timeout)
			if message, ok := received.(*redis.Message); ok {
				fmt.Println("heard", message.Payload)
			}
		}
		return err
	})
	go repeat("disturbed", func() error {
		for {
			job, err := client.BLPop(time.Second, name).Result()
			if err != nil {
				return err
			}
			fmt.Println("took", job[1])
		}
	})
	repeat("error", func() error {
		number := fmt.Sprint(time.Now().UnixMilli())
		if err := client.Set(name+":"+number, 1, 0).Err(); err != nil {
			return err
		}
		fmt.Println("wrote", number)
		if err := client.Publish(name, number).Err(); err != nil {
			return err
		}
		return client.RPush(name, number).Err()
	})
}
