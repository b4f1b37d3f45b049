// Command postgres is a node that finds the others in a table of a PostgreSQL database,
// which reports a new node to all others immediately. Create the table, and start several
// nodes with the same secret, here two:
//
//	export DATABASE_URL=postgres:///postgres CLUSTER_SECRET=$(openssl rand -base64 32)
//	psql $DATABASE_URL -f schema.sql
//	CLUSTER_BIND=127.0.0.1:4371 go run . &
//	CLUSTER_BIND=127.0.0.1:4372 go run .
package main

import (
	"context"
	"database/sql"
	"log"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/sqltable"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Getenv("DATABASE_URL")); err != nil {
		log.Fatal(err) //nolint:gocritic // stop has nothing left to do
	}
}

// run is a node until ctx is done.
func run(ctx context.Context, url string) error {
	db, err := sql.Open("pgx", url)
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	wake := make(chan struct{}, 1)
	var listening sync.WaitGroup
	defer listening.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	listening.Go(func() {
		for ctx.Err() == nil {
			log.Print("not listening: ", listen(ctx, url, wake))
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
			}
		}
	})
	nodes := sqltable.Strategy{DB: db, Interval: time.Minute, Wake: wake}
	return cluster.Run(ctx, []cluster.Topology{{Name: "web", Strategy: nodes}})
}

// listen sends on wake whenever a node has registered, until the connection breaks.
func listen(ctx context.Context, url string, wake chan<- struct{}) error {
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	_, err = conn.Exec(ctx, "LISTEN cluster_nodes")
	for err == nil {
		select {
		case wake <- struct{}{}: // also at first, for what was missed without a connection
		default: // a lookup is due anyway
		}
		_, err = conn.WaitForNotification(ctx)
	}
	return err
}
