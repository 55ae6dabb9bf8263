package main

import (
	"context"
	"fmt"

	rmq "github.com/apache/rocketmq-clients/golang/v5"
	"github.com/apache/rocketmq-clients/golang/v5/credentials"
)

func main() {
	rmq.EnableSsl = false
	server := &rmq.Config{Endpoint: "127.0.0.1:8081", Credentials: &credentials.SessionCredentials{}}
	producer, err := rmq.NewProducer(server, rmq.WithTopics("Greetings"))
	check(err)
	check(producer.Start())
	defer producer.GracefulStop()
	sent, err := producer.Send(context.Background(), &rmq.Message{Topic: "Greetings", Body: []byte("hello from Go")})
	check(err)
	fmt.Println("sent", sent[0].MessageID)
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
