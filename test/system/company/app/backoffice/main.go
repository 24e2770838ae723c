// The back office posts each account's entries to the bank, and mails the invoices.
package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"phxqueue"
)

type Entry struct {
	Account string `json:"account"`
	Number  int    `json:"number"`
	Cents   int    `json:"cents"`
}

type Mail struct {
	Subject string `json:"subject"`
}

func callProvider(ctx context.Context, action string, body any, idempotencyKey string) error {
	data, err := json.Marshal(body)
	if err != nil {
		return err
	}
	url := os.Getenv("PROVIDERS_URL") + "/" + action
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(data))
	if err != nil {
		return err
	}
	request.Header.Set("Idempotency-Key", idempotencyKey)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answered %s", action, response.Status)
	}
	return nil
}

func onEntry(ctx context.Context, m *phxqueue.Message[Entry]) error {
	entry := map[string]any{"subject": m.Body.Account, "number": m.Body.Number, "cents": m.Body.Cents}
	return callProvider(ctx, "post", entry, m.IdempotencyKey)
}

func onMail(ctx context.Context, m *phxqueue.Message[Mail]) error {
	return callProvider(ctx, "mail", m.Body, m.IdempotencyKey)
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	ca, err := os.ReadFile(os.Getenv("PHXQUEUE_CA_FILE"))
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	client, err := phxqueue.Connect(ctx, phxqueue.Config{
		URLs:   strings.Split(os.Getenv("PHXQUEUE_URL"), ","),
		APIKey: os.Getenv("PHXQUEUE_API_KEY"),
		TLS:    &tls.Config{RootCAs: roots},
	})
	if err != nil {
		return err
	}
	defer client.Close(context.Background())

	ended := make(chan error)
	go func() { ended <- client.Queue("ledger").Work(ctx, phxqueue.WorkOptions{}, phxqueue.Handle(onEntry)) }()
	go func() { ended <- client.Queue("mails").Work(ctx, phxqueue.WorkOptions{}, phxqueue.Handle(onMail)) }()
	fmt.Println("started")
	if err := <-ended; err != nil {
		return err
	}
	return <-ended
}

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}
