package main

import (
	"encoding/json"
	"errors"
	"net/http"
	"time"
	"unicode/utf8"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/keyed"
	"github.com/libcluster-go/cluster/web"
)

// A room is a game in which players take turns. It moves between nodes as JSON.
type room struct {
	Moves      int
	LastPlayer string
}

var errNotYourTurn = errors.New("it isn't your turn")

// routes sends all requests for a room to one node, so that the room rarely has to move.
func routes() []web.Route {
	return []web.Route{{Pattern: "/rooms/{room}/", Key: func(r *http.Request) string { return r.PathValue("room") }}}
}

type game struct{ rooms *keyed.Map[room] }

func newGame(sup *cluster.Supervisor) (http.Handler, error) {
	rooms, err := keyed.New(sup, "rooms", keyed.Options[room]{IdleTimeout: time.Hour})
	if err != nil {
		return nil, err
	}

	mux := http.NewServeMux()
	mux.HandleFunc("POST /rooms/{room}/{player}", game{rooms}.play)
	mux.Handle("GET /debug/cluster/readyz", web.Handler(sup))
	return mux, nil
}

func (g game) play(w http.ResponseWriter, r *http.Request) {
	player := r.PathValue("player")
	if !utf8.ValidString(player) { // JSON would change it
		http.Error(w, "a player's name must be valid UTF-8", http.StatusBadRequest)
		return
	}

	var after room
	err := g.rooms.Do(r.Context(), r.PathValue("room"), func(current *room) error {
		if player == current.LastPlayer { // check first, because an error undoes nothing
			return errNotYourTurn
		}
		current.Moves++
		current.LastPlayer = player
		after = *current
		return nil
	})

	switch {
	case errors.Is(err, errNotYourTurn):
		http.Error(w, err.Error(), http.StatusConflict)
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(after) // fails if the client has gone
	}
}
