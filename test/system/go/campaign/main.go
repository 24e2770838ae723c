// The Go program of the campaign's workload "parcels": `campaign send URLS` or `campaign work URLS DELIVERIES`.
// It ends with its standard input.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log"
	"os"
	"strings"
	"time"

	"phxqueue"
)

func main() {
	pem, err := os.ReadFile(os.Getenv("PHXQUEUE_CA_FILE"))
	check(err)
	authorities := x509.NewCertPool()
	authorities.AppendCertsFromPEM(pem)
	client, err := phxqueue.Connect(context.Background(), phxqueue.Config{
		URLs:   strings.Split(os.Args[2], ","),
		APIKey: os.Getenv("PHXQUEUE_API_KEY"),
		TLS:    &tls.Config{RootCAs: authorities},
		// The longer faults outlast these, so the client both repeats requests and gives them up.
		FailoverAfter: 2500 * time.Millisecond,
		Timeout:       8 * time.Second,
	})
	if err != nil {
		log.Fatal("cannot connect: ", err)
	}
	if os.Args[1] == "send" {
		send(client.Queue("parcels"))
	} else {
		work(client, os.Args[3])
	}
	check(client.Close(context.Background()))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
