// Load for NATS JetStream: `produce ADDRESSES`. See `Peer::send` in bench/src/peers/servers.rs for
// the lines that it reads and prints.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	subject      = "send"
	readyTimeout = 2 * time.Minute
	// As many as `skua bench` has.
	connections = 4
)

func main() {
	addresses := strings.Split(os.Args[1], ",")
	for {
		var size, inFlight, batch, warmUp, seconds int
		// NATS has no batches here, and the server's configuration decides about syncs.
		var synced bool
		if _, err := fmt.Scan(&size, &inFlight, &batch, &synced, &warmUp, &seconds); err != nil {
			return
		}
		var clients []jetstream.JetStream
		for began := time.Now(); len(clients) < connections; {
			if js, err := connectToLeader(addresses); err == nil {
				clients = append(clients, js)
			} else if time.Since(began) > readyTimeout {
				log.Fatal(err)
			} else {
				time.Sleep(100 * time.Millisecond)
			}
		}
		fmt.Println("{}")
		measured := time.Duration(seconds) * time.Second
		results := make(chan result)
		for _, js := range clients {
			go func() {
				defer js.Conn().Close()
				results <- produce(js, size, inFlight/connections, time.Duration(warmUp)*time.Second, measured)
			}()
		}
		var all result
		for range clients {
			one := <-results
			all = result{append(all.times, one.times...), all.refused + one.refused}
		}
		if err := json.NewEncoder(os.Stdout).Encode(report(all, measured)); err != nil {
			log.Fatal(err)
		}
	}
}

// result has the times of the acknowledged sends, and the number of the others.
type result struct {
	times   []time.Duration
	refused int
}

// connectToLeader avoids the other servers, because they would forward each message.
func connectToLeader(addresses []string) (js jetstream.JetStream, err error) {
	for _, address := range addresses {
		var connection *nats.Conn
		if connection, err = nats.Connect(address); err != nil {
			continue
		}
		if js, err = jetstream.New(connection, jetstream.WithPublishAsyncTimeout(time.Minute)); err == nil {
			if err = checkLeader(js, len(addresses)); err == nil {
				return js, nil
			}
		}
		connection.Close()
	}
	return nil, err
}

// checkLeader creates the stream if it is missing. It succeeds if this server leads the stream, and
// all replicas follow.
func checkLeader(js jetstream.JetStream, replicas int) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	stream, err := js.Stream(ctx, subject)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		stream, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: subject, Replicas: replicas})
	}
	if err != nil {
		return err
	}
	if cluster := stream.CachedInfo().Cluster; replicas > 1 {
		lags := func(peer *jetstream.PeerInfo) bool { return !peer.Current }
		if cluster.Leader != js.Conn().ConnectedServerName() || slices.ContainsFunc(cluster.Replicas, lags) {
			return errors.New("no leader with current replicas")
		}
	}
	_, err = js.Publish(ctx, subject, nil)
	return err
}

func produce(js jetstream.JetStream, size, inFlight int, warmUp, measured time.Duration) result {
	type send struct {
		began time.Time
		ack   jetstream.PubAckFuture
	}
	body := make([]byte, size)
	rand.Read(body)
	from := time.Now().Add(warmUp)
	until := from.Add(measured)
	sends := make(chan send, inFlight)
	var times []time.Duration
	refused := 0
	// A stream acknowledges in order, so it is enough to wait for the oldest send.
	for now := time.Now(); now.Before(until) || len(sends) > 0; {
		for len(sends) < inFlight && now.Before(until) {
			ack, err := js.PublishAsync(subject, body)
			if err != nil {
				log.Fatal(err)
			}
			sends <- send{now, ack}
		}
		oldest := <-sends
		select {
		case <-oldest.ack.Ok():
			if now = time.Now(); now.After(from) && now.Before(until) {
				times = append(times, now.Sub(oldest.began))
			}
		case <-oldest.ack.Err():
			if now = time.Now(); now.After(from) {
				refused++
			}
		}
	}
	return result{times, refused}
}

func report(all result, measured time.Duration) map[string]any {
	times := all.times
	slices.Sort(times)
	latency := map[string]float64{}
	for name, perMille := range map[string]int{"p50": 500, "p99": 990, "p999": 999, "max": 1000} {
		if len(times) > 0 {
			latency[name] = times[(len(times)-1)*perMille/1000].Seconds() * 1e3
		}
	}
	return map[string]any{
		"messages":          len(times),
		"messagesPerSecond": float64(len(times)) / measured.Seconds(),
		"latencyMs":         latency,
		"errors":            []any{map[string]int{"count": all.refused}},
	}
}
