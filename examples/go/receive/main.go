package main

import (
	"context"
	"fmt"
	"time"

	rmq "github.com/apache/rocketmq-clients/golang/v5"
	"github.com/apache/rocketmq-clients/golang/v5/credentials"
)

func main() {
	rmq.EnableSsl = false
	server := &rmq.Config{Endpoint: "127.0.0.1:8081", ConsumerGroup: "readers", Credentials: &credentials.SessionCredentials{}}
	consumer, err := rmq.NewSimpleConsumer(server, rmq.WithSimpleAwaitDuration(10*time.Second),
		rmq.WithSimpleSubscriptionExpressions(map[string]*rmq.FilterExpression{"Greetings": rmq.SUB_ALL}))
	check(err)
	check(consumer.Start())
	defer consumer.GracefulStop()
	messages, err := consumer.Receive(context.Background(), 16, 30*time.Second)
	check(err)
	for _, message := range messages {
		fmt.Println(string(message.GetBody()))
		check(consumer.Ack(context.Background(), message))
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
