// One round of nats.go, with the stream and the consumer of bench/peers/nats.ts. The URL lists all servers.
package main

import (
	"context"
	"log"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"round"
)

func main() {
	r, ctx := round.FromArgs(), context.Background()
	servers := map[string]jetstream.JetStream{}
	var manager jetstream.JetStream
	for _, url := range strings.Split(r.URL, ",") {
		connection := round.Must(nats.Connect(url))
		defer connection.Close()
		// The default of 5 s can expire on a busy machine.
		manager = round.Must(jetstream.New(connection, jetstream.WithDefaultTimeout(30*time.Second)))
		servers[connection.ConnectedServerName()] = manager
	}
	stream := round.Must(manager.CreateStream(ctx, jetstream.StreamConfig{
		Name: r.Queue, Subjects: []string{r.Queue}, Replicas: len(servers), Storage: jetstream.FileStorage,
	}))
	// Talking to the stream's leader saves a hop.
	leader, ok := servers[stream.CachedInfo().Cluster.Leader]
	if !ok {
		log.Fatal("the stream has no leader")
	}
	consumer := round.Must(leader.CreateConsumer(ctx, r.Queue, jetstream.ConsumerConfig{
		Durable: "workers", AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: 2 * r.Concurrency,
	}))
	consuming := round.Must(consumer.Consume(func(message jetstream.Msg) {
		r.Handle(string(message.Data()))
		round.Check(message.Ack())
	}, jetstream.PullMaxMessages(r.Concurrency)))

	r.Print(func(body string) error {
		_, err := leader.Publish(ctx, r.Queue, []byte(body))
		return err
	})
	consuming.Drain()
	<-consuming.Closed()
	round.Check(manager.DeleteStream(ctx, r.Queue))
}
