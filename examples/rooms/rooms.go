package main

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"
	"unicode/utf8"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/rpc"
	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/web"
)

// A room is a game in which players take turns.
type room struct {
	Moves      int
	LastPlayer string
}

type move struct{ Room, Player string }

// errNotYourTurn keeps its identity on the way from the owner to the caller.
const errNotYourTurn = mesh.ErrorCode("not_your_turn")

// A game is one node's part of all rooms.
type game struct {
	sup   *cluster.Supervisor
	rooms *store[room]
	play  rpc.Method[move, room]
}

func newGame(sup *cluster.Supervisor) (*game, error) {
	rooms, err := newStore[room](sup, "rooms")
	if err != nil {
		return nil, err
	}

	g := &game{sup: sup, rooms: rooms, play: rpc.Method[move, room]{Name: "play"}}
	return g, g.play.Serve(sup, g.apply)
}

// apply runs on the room's owner.
func (g *game) apply(_ context.Context, m move) (after room, err error) {
	err = g.rooms.with(m.Room, func(r *room) error {
		if m.Player == r.LastPlayer {
			return errNotYourTurn
		}
		r.Moves, r.LastPlayer = r.Moves+1, m.Player
		after = *r
		return nil
	})
	return after, err
}

func (g *game) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /rooms/{room}/{player}", g.serveMove)
	mux.Handle("GET /debug/cluster/readyz", web.Handler(g.sup))
	return mux
}

// serveMove runs on any node.
func (g *game) serveMove(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
	defer cancel()

	m := move{r.PathValue("room"), r.PathValue("player")}
	if !utf8.ValidString(m.Room) || !utf8.ValidString(m.Player) { // JSON would change them
		http.Error(w, "names must be valid UTF-8", http.StatusBadRequest)
		return
	}

	after, err := callOwner(ctx, g.sup, g.play, m.Room, m)
	switch {
	case errors.Is(err, errNotYourTurn):
		http.Error(w, "it isn't your turn", http.StatusConflict)
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(after) // fails if the client has gone
	}
}
